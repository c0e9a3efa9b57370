import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { ClusterService, ClusterVerdict } from "../src/gen/naradplane/v1/cluster_service_pb.js";
import { Naradplane } from "../src/index.js";

test("the leader's status wins", async (t) => {
  let verdicts = [ClusterVerdict.NO_LEADER, ClusterVerdict.DEGRADED]; // in the order of the calls
  const controllers = await Promise.all([0, 1].map(async () => {
    const server = createServer(connectNodeAdapter({
      routes: (router) => router.service(ClusterService, { getClusterStatus: () => ({ verdict: verdicts.shift()! }) }),
    }));
    await once(server.listen(0, "127.0.0.1"), "listening");
    t.after(() => {
      server.close();
      server.closeAllConnections();
    });
    return `127.0.0.1:${(server.address() as AddressInfo).port}`;
  }));
  const np = new Naradplane({ controllers });
  t.after(() => np.close());
  assert.equal((await np.cluster.getClusterStatus({})).verdict, ClusterVerdict.DEGRADED);
  verdicts = [ClusterVerdict.NO_LEADER, ClusterVerdict.NO_LEADER];
  assert.equal((await np.cluster.getClusterStatus({})).verdict, ClusterVerdict.NO_LEADER);
});
