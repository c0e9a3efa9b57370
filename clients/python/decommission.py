"""Lists the cluster's members, decommissions one, and follows its events until it has left. See docs/clients.md."""

# The generated modules are not checked in.
# mypy: disable-error-code="import"

import argparse
import sys
import uuid
from pathlib import Path

import grpc
from naradplane.v1 import cluster_service_pb2 as cluster
from naradplane.v1 import cluster_service_pb2_grpc as services
from naradplane.v1 import event_pb2 as events

TIMEOUT = 30  # seconds, for calls other than the watch


def decommission(address: str, ca: Path, token: Path, node: str) -> None:
    credentials = grpc.composite_channel_credentials(
        grpc.ssl_channel_credentials(ca.read_bytes()),
        grpc.access_token_call_credentials(token.read_text().strip()),
    )
    with grpc.secure_channel(address, credentials) as channel:
        api = services.ClusterServiceStub(channel)
        for member in api.ListMembers(cluster.ListMembersRequest(), timeout=TIMEOUT).members:
            print(f"{member.node.node_id} owns {member.owned} partitions")

        # The watch starts from an event that precedes the request, so it cannot miss the end of a short drain.
        after = api.ListEvents(events.ListEventsRequest(limit=1), timeout=TIMEOUT).newest_id
        api.Decommission(cluster.DecommissionRequest(id=node, request_id=str(uuid.uuid4())), timeout=TIMEOUT)
        for message in api.WatchEvents(events.WatchEventsRequest(after_id=after, node=node)):
            if not message.HasField("event"):
                continue  # a keep-alive
            event = message.event
            print(events.EventKind.Name(event.kind), event.subject, event.result, flush=True)
            if event.subject != node:
                continue
            if event.kind == events.EVENT_KIND_NODE_REMOVED:
                return
            if event.kind in (events.EVENT_KIND_DRAIN_CANCELLED, events.EVENT_KIND_NODE_FORGOTTEN):
                break
    sys.exit(f"the drain of {node} has not finished: keep its disk")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("node")
    parser.add_argument("--addr", required=True, help="host:port of any controller")
    parser.add_argument("--tls-ca", type=Path, required=True)
    parser.add_argument("--token-file", type=Path, required=True, help="a token with the operator role")
    args = parser.parse_args()
    try:
        decommission(args.addr, args.tls_ca, args.token_file, args.node)
    except grpc.RpcError as err:
        sys.exit(f"{err.code().name}: {err.details()}")


if __name__ == "__main__":
    main()
