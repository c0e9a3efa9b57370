import assert from "node:assert/strict";
import type { LookupFunction } from "node:net";
import { test } from "node:test";
import { Name } from "../src/names.js";

test("a connection uses the previous result while a nameserver hangs", { timeout: 50_000 }, async () => {
  let lookups = 0;
  const resolve: LookupFunction = (_host, _options, callback) => {
    if (lookups++ === 0) {
      setImmediate(() => callback(null, [{ address: "127.0.0.1", family: 4 }]));
    }
  };
  const name = new Name("agent.invalid", resolve);
  await name.ready();
  const address = await new Promise((done) => name.lookup("agent.invalid", {}, (_err, found) => done(found)));
  assert.deepEqual([address, lookups], ["127.0.0.1", 2]);
});
