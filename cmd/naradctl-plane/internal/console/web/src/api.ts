// The generated API clients, and the session that authenticates them to the console server.
import { type CallOptions, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { GroupService } from "./gen/naradnode/v1/group_service_pb";
import { AccessService } from "./gen/naradplane/v1/access_service_pb";
import { ClusterService } from "./gen/naradplane/v1/cluster_service_pb";
import { CutoverService } from "./gen/naradplane/v1/cutover_service_pb";
import { EvacuationService } from "./gen/naradplane/v1/evacuation_service_pb";
import { DirectoryService } from "./gen/naradplane/v1/directory_service_pb";
import { InventoryService } from "./gen/naradplane/v1/inventory_service_pb";
import { PlacementService } from "./gen/naradplane/v1/placement_service_pb";
import { TopicService } from "./gen/naradplane/v1/topic_service_pb";
import { UpgradeService } from "./gen/naradplane/v1/upgrade_service_pb";

export const pageSize = 50;
export const session = { readOnly: true };

// Local storage is private to this port. A cookie would be sent to every service on loopback.
const authorization = () => `Bearer ${localStorage.getItem("session")}`;

/** Exchanges the URL's one-time token for a session, or resumes the stored one. */
export async function signIn(): Promise<boolean> {
  const token = new URLSearchParams(location.search).get("token");
  history.replaceState(null, "", location.pathname + location.hash);
  const response = await fetch("/session", {
    method: "POST",
    body: token,
    headers: { authorization: authorization() },
  });
  if (!response.ok) return false;
  const { secret, readOnly } = (await response.json()) as { secret: string; readOnly: boolean };
  localStorage.setItem("session", secret);
  session.readOnly = readOnly;
  return true;
}

const transport = createConnectTransport({
  baseUrl: "/api",
  useBinaryFormat: true,
  interceptors: [
    (next) => (request) => {
      request.header.set("authorization", authorization());
      return next(request);
    },
  ],
});

export const access = createClient(AccessService, transport);
export const cluster = createClient(ClusterService, transport);
export const directories = createClient(DirectoryService, transport);
export const groups = createClient(GroupService, transport);
export const inventory = createClient(InventoryService, transport);
export const placement = createClient(PlacementService, transport);
export const topics = createClient(TopicService, transport);
export const cutovers = createClient(CutoverService, transport);
export const evacuations = createClient(EvacuationService, transport);
export const upgrade = createClient(UpgradeService, transport);

export type Paged<T> = T & { total: (field: string) => number };

/** Makes a call whose lists the console server cuts to one page each. Offsets and totals are keyed by field name. */
export async function paged<T>(
  offsets: Record<string, number>,
  call: (options: CallOptions) => Promise<T>,
): Promise<Paged<T>> {
  let totals = new URLSearchParams();
  const query = new URLSearchParams(Object.entries(offsets).map(([field, offset]) => [field, String(offset)]));
  const response = await call({
    headers: { "console-offsets": query.toString() },
    onHeader: (headers) => (totals = new URLSearchParams(headers.get("console-totals") ?? "")),
  });
  return { ...response, total: (field) => Number(totals.get(field)) };
}
