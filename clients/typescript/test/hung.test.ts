import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { DataService, type ExtendRequest } from "../src/gen/naradnode/v1/data_service_pb.js";
import { Naradplane, UnreachableError } from "../src/index.js";

/** pausedAgent returns a client of an agent that answers a consume only after the event "resume". */
async function pausedAgent(t: TestContext, attemptTimeoutMs: number) {
  const events = new EventEmitter();
  const resumed = once(events, "resume");
  const server = createServer(connectNodeAdapter({
    routes: (router) => router.service(DataService, {
      consume: async () => {
        events.emit("consume");
        await resumed;
        return { records: [{ receipt: "late" }] };
      },
      extend: (request) => {
        events.emit("extend", request);
        return {};
      },
    }),
  }));
  server.on("connection", (socket) => socket.on("close", () => events.emit("disconnect")));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const agents = [`127.0.0.1:${(server.address() as AddressInfo).port}`];
  const np = new Naradplane({ controllers: [], agents, attemptTimeoutMs });
  t.after(() => {
    events.emit("resume");
    np.close();
    server.close();
    server.closeAllConnections();
  });
  return { np, events };
}

const deadline = { timeout: 50_000 };

test("the records of a timed-out consume are released", deadline, async (t) => {
  const { np, events } = await pausedAgent(t, 10);
  const caller = new AbortController();
  await assert.rejects(np.data.consume({ topic: "orders" }, { signal: caller.signal }), UnreachableError);
  caller.abort();
  events.emit("resume");
  const [request] = (await once(events, "extend")) as [ExtendRequest];
  assert.deepEqual([request.topic, request.receipts, request.visibilityTimeout?.seconds], ["orders", ["late"], 1n]);
});

test("close cancels a timed-out consume", deadline, async (t) => {
  const { np, events } = await pausedAgent(t, 10);
  await Promise.all([once(events, "consume"), assert.rejects(np.data.consume({ topic: "orders" }))]);
  np.close();
  await once(events, "disconnect");
});

test("the caller cancels a consume that has not timed out", deadline, async (t) => {
  const { np, events } = await pausedAgent(t, 100_000);
  const caller = new AbortController();
  events.on("consume", () => caller.abort());
  const call = np.data.consume({ topic: "orders" }, { signal: caller.signal });
  await Promise.all([once(events, "disconnect"), assert.rejects(call)]);
});
