// SPDX-License-Identifier: GPL-2.0-or-later
// work.js ROUNDS: see work.py.
"use strict";

const assert = require("node:assert");
const crypto = require("node:crypto");
const fs = require("node:fs/promises");
const os = require("node:os");
const { promisify } = require("node:util");
const { setTimeout: sleep } = require("node:timers/promises");

const execFile = promisify(require("node:child_process").execFile);
const derive = promisify(crypto.pbkdf2);

async function readIdentity() {
  const started = (await fs.readFile("/proc/self/stat", "utf8")).split(" ")[21];
  return [process.pid, process.ppid, process.getuid(), process.getgroups(), started];
}

async function main(rounds) {
  const identity = await readIdentity();
  const path = `${os.tmpdir()}/work.${crypto.randomUUID()}`;
  const log = await fs.open(path, "wx");
  const lines = [];
  let state = "";
  for (let number = 0; number < rounds; number++) {
    const began = performance.now();
    const work = Array.from({ length: 50 }, (_, part) => derive(state, `${part}`, 9, 32, "sha256"));
    const parts = await Promise.all(work);
    await log.write(parts.map((part) => `${part.toString("hex")}\n`).join(""));
    const { stdout } = await execFile("sort", [path]);
    state = crypto.createHash("sha256").update(stdout).digest("hex");
    await sleep(300);
    assert(performance.now() - began >= 299);
    assert.deepStrictEqual(await readIdentity(), identity);
    lines.push(`${number} ${(await log.stat()).size} ${state}\n`);
  }
  await log.close();
  await fs.unlink(path);
  process.stdout.write(lines.join(""));
}

main(Number(process.argv[2]));
