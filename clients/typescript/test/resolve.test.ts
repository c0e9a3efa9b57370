import assert from "node:assert/strict";
import { EventEmitter, on } from "node:events";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { fromJson, type JsonValue } from "@bufbuild/protobuf";
import { DeltaSchema } from "../src/gen/naradplane/v1/node_service_pb.js";
import { ClosedError, ErrorReason, reasonOf, type WatchEvent } from "../src/index.js";
import { Routes, type Routing } from "../src/routes.js";
import { resolveGraceMs } from "../src/service.js";

interface Step { name: string; want: string; reason?: string; reset?: boolean; outage?: boolean; index?: number; delta: JsonValue }

test("the resolver follows the same steps as the Go client's", async () => {
  const file = new URL("../../../../client/testdata/resolve.json", import.meta.url);
  const events = new EventEmitter();
  let routing: Routing | undefined;
  const routes = new Routes(async function* ({ signal }, _, r) {
    routing = r;
    for await (const [e] of on(events, "event", { signal })) {
      yield e as WatchEvent;
    }
  });
  const resolve = (index: number, signal?: AbortSignal) =>
    routes.lookUp("users", 0, signal, (topic, s) => s.address(topic, index, performance.now() + resolveGraceMs));
  await assert.rejects(resolve(0, AbortSignal.abort()), /no controller has answered/);

  for (const step of JSON.parse(readFileSync(file, "utf8")) as Step[]) {
    events.emit("event", { revision: 1n, reset: step.reset, changes: fromJson(DeltaSchema, step.delta).changes });
    await nextTurn();
    if (step.outage) {
      routing?.interrupted(new Error("connection refused"));
    }
    const got = await resolve(step.index ?? 0, AbortSignal.abort()).catch((err: Error) => err);
    assert.ok(String(got).includes(step.want), `${step.name}: ${String(got)}`);
    assert.equal(ErrorReason[reasonOf(got)], step.reason ?? "UNSPECIFIED", step.name);
  }

  const waiting = resolve(0);
  routes.close();
  await assert.rejects(waiting, ClosedError);
});
