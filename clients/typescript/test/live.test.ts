// Runs against live daemons: CLUSTER_TEST_CONTROLLERS are their addresses, CLUSTER_TEST_CUT is one of them behind a proxy that ends
// each connection again and again, CLUSTER_TEST_LOSSY one whose first answer to CreateTopic is lost.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type AddressInfo } from "node:net";
import { test } from "node:test";
import { ClosedError, ErrorReason, Naradplane, reasonOf, UnreachableError, type Message } from "../src/index.js";

function addresses(name: string): string[] {
  const v = process.env[name];
  assert.ok(v, `${name} is not set`);
  return v.split(",");
}

const text = (b: Uint8Array) => new TextDecoder().decode(b);

test("unary calls, and refusals with a reason", async () => {
  const np = new Naradplane({ controllers: ["127.0.0.1:1", ...addresses("CLUSTER_TEST_CONTROLLERS")] });
  const { members } = await np.cluster.listMembers({});
  assert.ok(members.length >= 3);
  await assert.rejects(np.topics.describeTopic({ name: "nothing" }), (err) => reasonOf(err) === ErrorReason.NOT_FOUND);
  np.close();
});

test("an address at which nobody answers", async () => {
  const np = new Naradplane({ controllers: ["127.0.0.1:1"] });
  await assert.rejects(np.topics.listTopics({}), UnreachableError);
  await assert.rejects(np.data.produce({ topic: "t" }), UnreachableError);
  np.close();
});

test("a lost answer is asked for again, and applied once", async () => {
  const np = new Naradplane({ controllers: addresses("CLUSTER_TEST_LOSSY"), patienceMs: 20_000 });
  const { topic } = await np.topics.createTopic({ name: "ts-once", partitions: 1 });
  assert.equal(topic?.name, "ts-once");
  await assert.rejects(np.topics.createTopic({ name: "ts-once", partitions: 1 }), (err) => reasonOf(err) === ErrorReason.ALREADY_EXISTS);
  np.close();
});

test("records", async () => {
  const np = new Naradplane({ controllers: addresses("CLUSTER_TEST_CONTROLLERS") });
  await np.topics.createTopic({ name: "ts-records", partitions: 3 });
  const want = new Set(Array.from({ length: 50 }, (_, i) => `record ${i}`));
  for (const value of want) {
    await np.data.produce({ topic: "ts-records", records: [{ value: new TextEncoder().encode(value) }] });
  }
  const seen = new Set<string>();
  while (seen.size < want.size) {
    const { records } = await np.data.consume({ topic: "ts-records", group: "g", wait: { seconds: 5n } }, { timeoutMs: 30_000 });
    records.forEach((r) => seen.add(text(r.value)));
    const { errors } = await np.data.ack({ topic: "ts-records", receipts: records.map((r) => r.receipt) });
    assert.deepEqual(errors, []);
  }
  assert.deepEqual(seen, want);
  np.close();
});

test("a producer sends what waits together, and tells each record's fate", async () => {
  const np = new Naradplane({ controllers: addresses("CLUSTER_TEST_CONTROLLERS") });
  await np.topics.createTopic({ name: "ts-producer", partitions: 3 });
  let requests = 0;
  const produce = np.data.produce;
  np.data.produce = (...args) => {
    requests++;
    return produce(...args);
  };
  const p = np.producer("ts-producer", { bufferBytes: 100_000 });
  const tooLarge = await p.send(new Uint8Array((1 << 20) + 1));
  for (let i = 0; i < 2000; i++) {
    await p.send(`record ${i}`, i % 2 === 0 ? "even" : "");
  }
  await assert.rejects(tooLarge.done, (err) => reasonOf(err) === ErrorReason.INVALID);
  await assert.rejects(p.flush(), /^Error: 1 records were not accepted by topic ts-producer/);
  const last = await p.send("last");
  await p.close();
  await last.done;
  await assert.rejects(p.send("late"), ClosedError);
  assert.ok(requests < 200, `${requests} requests for 2002 records`);
  const k = np.consumer("ts-producer", { group: "g" });
  const seen = new Set<string>();
  const even: number[] = [];
  for await (const m of k) {
    const value = text(m.value);
    if (text(m.key) === "even" && !seen.has(value)) {
      even.push(Number(value.split(" ")[1]));
    }
    seen.add(value);
    m.ack();
    if (seen.size === 2001) {
      break;
    }
  }
  await k.close();
  assert.deepEqual(even, [...even].sort((a, b) => a - b), "records of one key keep their order");
  np.close();
});

test("a consumer keeps what is in work, and gives back the rest", async () => {
  const np = new Naradplane({ controllers: addresses("CLUSTER_TEST_CONTROLLERS") });
  await np.topics.createTopic({ name: "ts-consumer", partitions: 1 });
  const p = np.producer("ts-consumer");
  for (let i = 0; i < 10; i++) {
    await p.send(`${i}`);
  }
  await p.close();
  const first = np.consumer("ts-consumer", { group: "g", visibilityMs: 2000 });
  const work: Message[] = [];
  while (work.length < 10) {
    work.push(await first.next());
  }
  // For twice as long as they are reserved nobody else gets them.
  const second = np.consumer("ts-consumer", { group: "g" });
  await assert.rejects(second.next(AbortSignal.timeout(4000)), { name: "TimeoutError" });
  work.slice(0, 7).forEach((m) => m.ack());
  await first.close();
  const rest: string[] = [];
  for await (const m of second) {
    rest.push(text(m.value));
    m.ack();
    if (rest.length === 3) {
      break;
    }
  }
  assert.deepEqual(rest.sort(), ["7", "8", "9"]);
  await second.close();
  await assert.rejects(second.next(), ClosedError);
  for await (const m of second) {
    assert.fail(`a closed consumer has ${m.offset}`);
  }
  // Set back, the group gets all of them again.
  const { partitions } = await np.groups.resetGroup({ topic: "ts-consumer", group: "g", to: { case: "start", value: true } });
  assert.deepEqual(partitions.map((r) => [r.from, r.to, r.again, r.reason]), [[10n, 0n, 10n, ""]]);
  const third = np.consumer("ts-consumer", { group: "g" });
  assert.equal(text((await third.next()).value), "0");
  await third.close();
  await assert.rejects(np.consumer("ts-nothing", { group: "g" }).next(), (err) => reasonOf(err) === ErrorReason.NOT_FOUND);
  np.close();
});

test("a watch over connections that end again and again", async () => {
  const np = new Naradplane({ controllers: addresses("CLUSTER_TEST_CONTROLLERS") });
  const watcher = new Naradplane({ controllers: addresses("CLUSTER_TEST_CUT") });
  const made = (async () => {
    for (let i = 0; i < 10; i++) {
      await np.topics.createTopic({ name: `ts-watch-${i}`, partitions: 1 });
      await new Promise((resolve) => setTimeout(resolve, 150));
    }
  })();
  const seen: string[] = [];
  let last = 0n;
  let resets = 0;
  for await (const e of watcher.watchRoutes({ signal: AbortSignal.timeout(30_000) })) {
    assert.ok(e.revision > last, `revision ${e.revision} came after ${last}`);
    last = e.revision;
    resets += e.reset ? 1 : 0;
    for (const { change } of e.changes) {
      if (change.case === "topic" && change.value.name.startsWith("ts-watch-")) {
        seen.push(change.value.name);
      }
    }
    if (seen.includes("ts-watch-9")) {
      break;
    }
  }
  await made;
  assert.deepEqual(seen, Array.from({ length: 10 }, (_, i) => `ts-watch-${i}`));
  assert.equal(resets, 1);
  np.close();
  watcher.close();
});

test("produce fails over from a hung agent, and deliveries are counted", async () => {
  const hung = createServer((socket) => socket.on("error", () => undefined).unref()).listen(0, "127.0.0.1").unref();
  await once(hung, "listening");
  const np = new Naradplane({ controllers: addresses("CLUSTER_TEST_CONTROLLERS") });
  await np.topics.createTopic({ name: "ts-hung", partitions: 1 });
  const { members } = await np.cluster.listMembers({});
  const agents = [`127.0.0.1:${(hung.address() as AddressInfo).port}`, ...members.map((m) => m.node?.address ?? "")];
  const direct = new Naradplane({ controllers: [], agents, attemptTimeoutMs: 600_000 });
  await direct.data.produce({ topic: "ts-hung", records: [{ value: Uint8Array.of(1) }] }, { timeoutMs: 60_000 });
  const consumer = np.consumer("ts-hung", { group: "g" });
  assert.equal((await consumer.next()).deliveryCount, 1);
  await consumer.close();
  np.close();
  hung.close();
});
