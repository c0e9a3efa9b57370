import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { test } from "node:test";
import { createClient, createRouterTransport } from "@connectrpc/connect";
import { DataService } from "../src/gen/naradnode/v1/data_service_pb.js";
import { Consumer } from "../src/index.js";

test("prefetched records whose reservations have ended are dropped", { timeout: 50_000 }, async () => {
  const events = new EventEmitter();
  const dropped = once(events, "dropped");
  const agent = createRouterTransport((router) => router.service(DataService, {
    consume: () => ({ records: [{ receipt: "stale" }, { receipt: "unreachable", offset: 1n }] }),
    extend: ({ receipts }) => {
      if (receipts.length === 1) {
        events.emit("dropped");
        return {};
      }
      return { errors: [{ receipt: "stale", reason: "STALE_RECEIPT" }, { receipt: "unreachable", reason: "NO_LEADER" }] };
    },
  }));
  // The limit of one record keeps the consumer from fetching again.
  const consumer = new Consumer(createClient(DataService, agent), "orders", { group: "g", ahead: 1, visibilityMs: 30 });
  await dropped;
  assert.equal((await consumer.next()).offset, 1n);
  await consumer.close();
});
