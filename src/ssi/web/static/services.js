// SPDX-License-Identifier: GPL-2.0-or-later
// The services, with their nodes and ports.

import { byId, fill, reconcile } from "./dom.js";
import { on, picture } from "./state.js";
import { Tab } from "./tabs.js";

new Tab("Services", byId("services"));

on(["services"], () => {
  reconcile(byId("service-rows"), "service", picture.services, JSON.stringify, (row, { name, state, nodes, ports }) => {
    fill(row, { name, run: state, nodes, ports });
    row.classList.toggle("bad", state === "failed");
  });
});
