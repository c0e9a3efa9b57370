// Measures the console against a real controller. The nodes are simulated: they register, answer the leader's probe
// and send heartbeats, but store nothing.
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout } from "node:timers/promises";
import { host, test } from "./cluster";

const nodes = 200;
const topics = 100;
const partitionsPerTopic = 1000;

function report(name: string, ms: number[]) {
  ms.sort((a, b) => a - b);
  console.log(`${name}: median ${ms[ms.length >> 1]} ms, maximum ${ms.at(-1)} ms of ${ms.length}`);
}

test("200 nodes and 100,000 partitions", async ({ page, cluster }) => {
  await cluster.start({ agents: 0 });
  const call = async (method: string, body: object) => {
    const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
    const response = await fetch(`http://${cluster.controllers[0]}/naradplane.v1.${method}`, request);
    const text = await response.text();
    if (!response.ok) throw new Error(text);
  };
  let running = true;
  const heartbeats: Promise<void>[] = [];
  for (let i = 1; i <= nodes; i++) {
    const server = createServer((_, response) => response.end('{"status":"ok"}')).listen(0, host);
    await once(server, "listening");
    const node = { nodeId: `node-${i}`, incarnation: 1, address: `${host}:${(server.address() as AddressInfo).port}` };
    await call("NodeService/RegisterNode", { ...node, storeId: crypto.randomUUID(), zone: `rack-${i % 5}` });
    const beat = async () => {
      for (; running; await setTimeout(2000)) {
        await call("NodeService/Heartbeat", {
          ...node,
          sizesComplete: true,
          diskTotalBytes: 1e12,
          diskFreeBytes: 6e11,
        });
      }
      server.close();
    };
    heartbeats.push(beat());
  }
  for (let i = 0; i < topics; i++)
    await call("TopicService/CreateTopic", { name: `t${i}`, partitions: partitionsPerTopic });

  const link = await cluster.console();
  const shown = (selector: string, n = 1) =>
    page.waitForFunction(([s, least]) => document.querySelectorAll(s).length >= least, [selector, n] as const);
  const views = {
    nodes: "td a",
    "partitions?sort=-size": "td a",
    "partitions?sort=-state&disk=10": "td a",
    topics: "td",
    "topics/t1": "td a",
    "nodes/node-1": "td a",
    "plan?add=20": "td",
    "": ".tile",
  };
  for (const [path, selector] of Object.entries(views)) {
    const ms = [];
    for (let i = 0; i < 5; i++) {
      await page.goto("about:blank");
      const start = Date.now();
      await page.goto(`${link}#/${path}`);
      await shown(selector);
      ms.push(Date.now() - start);
    }
    report(`load ${path || "overview"}`, ms);
  }
  const ms = [];
  for (let i = 1; i <= 15; i++) {
    await setTimeout(i * 47); // samples every phase of the polling interval
    await call("ClusterService/SetMaintenance", { id: `node-${i}`, maintenance: true });
    const start = Date.now();
    await shown(".tile .idle", i);
    ms.push(Date.now() - start);
  }
  report("change visible", ms);
  await page.screenshot({ path: "../../../../../bin/screenshots/large.png", fullPage: true });
  running = false;
  await Promise.all(heartbeats);
});
