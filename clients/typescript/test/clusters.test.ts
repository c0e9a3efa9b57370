import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { NodeService } from "../src/gen/naradplane/v1/node_service_pb.js";
import { DataService, Naradplane, TopicService } from "../src/index.js";

/** daemon serves as a controller and an agent of a cluster that the test can change, and counts the accepted calls. */
async function daemon(t: TestContext, cluster: string) {
  const d = { cluster, address: "", calls: 0 };
  const count = () => {
    d.calls++;
    return {};
  };
  const serve = connectNodeAdapter({
    routes: (router) => router
      .service(TopicService, { deleteTopic: count })
      .service(DataService, { produce: count })
      .service(NodeService, {
        async *watchRoutes({ afterRevision }) {
          await nextTurn();
          yield afterRevision === 0n
            ? { revision: 1n, event: { case: "snapshot", value: { first: true, last: true } } }
            : { revision: afterRevision + 1n };
        },
      }),
  });
  const server = createServer((req, res) => {
    res.setHeader("Naradplane-Cluster", d.cluster);
    if ((req.headers["naradplane-cluster"] ?? d.cluster) === d.cluster) {
      serve(req, res);
    } else {
      res.writeHead(421, { "Content-Type": "text/plain" }).end("this daemon belongs to another cluster");
    }
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close();
    server.closeAllConnections();
  });
  d.address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  return d;
}

test("daemons of another cluster are skipped", async (t) => {
  const daemons = await Promise.all(["test", "prod", "prod"].map((cluster) => daemon(t, cluster)));
  const addresses = daemons.map((d) => d.address);
  for (let i = 0; i < 20; i++) { // each client starts at a random controller
    const np = new Naradplane({ controllers: addresses, agents: addresses });
    await np.topics.deleteTopic({ name: "t" });
    await np.data.produce({ topic: "t" });
    np.close();
  }
  assert.equal(daemons[0]!.calls, 0);
});

test("a client follows a rebuilt cluster", async (t) => {
  const d = await daemon(t, "first");
  const np = new Naradplane({ controllers: [d.address] });
  t.after(() => np.close());
  const watch = np.watchRoutes();
  assert.equal((await watch.next()).value?.reset, true);
  assert.equal((await watch.next()).value?.reset, false);
  d.cluster = "second";
  assert.equal((await watch.next()).value?.reset, true);
  await watch.return();
  d.cluster = "third";
  await np.topics.deleteTopic({ name: "t" });
  assert.equal(d.calls, 1);
});
