// SPDX-License-Identifier: GPL-2.0-or-later
// The logs of all nodes; the channel is open while the tab is shown.

import { byId, setText } from "./dom.js";
import { Channel } from "./server.js";
import { on } from "./state.js";
import { Tab } from "./tabs.js";

const MAX_LINES = 1000;

let channel = null;
let lines = [];

function show() {
  const box = byId("lines"), search = byId("log-search").value.toLowerCase();
  const isAtEnd = box.scrollHeight - box.scrollTop - box.clientHeight < 20;
  setText(box, lines.filter((line) => line.toLowerCase().includes(search)).join("\n"));
  if (isAtEnd) box.scrollTop = box.scrollHeight;
}

function take(news) {
  lines = [...lines, ...news.lines].slice(-MAX_LINES);
  show();
}

function connect() {
  channel?.close();
  lines = [];
  channel = byId("logs").hidden ? null : new Channel(() => ({ open: "logs" }), take, () => {});
}

new Tab("Logs", byId("logs"), connect);
on(["contact"], connect); // the server, or the cluster, may have restarted
byId("log-search").oninput = show;
