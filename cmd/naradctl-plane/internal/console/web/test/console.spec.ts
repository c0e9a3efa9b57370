import AxeBuilder from "@axe-core/playwright";
import { type Locator, type Page, expect } from "@playwright/test";
import { certificate, host, phone, shortLease, test } from "./cluster";

const click = (page: Page, name: string) => page.getByRole("button", { name, exact: true }).click();
const card = (page: Page, name: string) => page.getByRole("region", { name, exact: true });
const open = (page: Page, path: string) => page.goto(new URL(`/#/${path}`, page.url()).href);

const row = (page: Page, id: string) => page.locator(`[data-row="${id}"]`);
const figure = (within: Page | Locator, name: string) => within.locator(`[data-figure="${name}"]`);
const tile = (page: Page, name: string) => figure(page.locator(".stats"), name);
const firstColumn = (page: Page, name: string) => card(page, name).locator("tbody td:first-child");
const valueOf = async (of: Locator) => Number(await of.getAttribute("data-value"));

/** Expects a figure to have this value and quality, such as "at-least". */
async function expectFigure(of: Locator, value: number, quality = "exact") {
  await expect(of).toHaveAttribute("data-value", String(value));
  await expect(of).toHaveAttribute("data-quality", quality);
}

async function expectAccessible(page: Page) {
  await expect(page.locator("[data-loading]")).toHaveCount(0);
  for (const colorScheme of ["light", "dark"] as const) {
    await page.emulateMedia({ colorScheme });
    const { violations } = await new AxeBuilder({ page }).setLegacyMode().analyze();
    expect(violations.flatMap((v) => v.nodes.map((n) => `${v.id}: ${n.html}`))).toEqual([]);
  }
}

async function expectNoSidewaysScrolling(page: Page) {
  await expect(page.locator("[data-loading]")).toHaveCount(0);
  const overflowing = await page
    .locator("html, .scroll")
    .evaluateAll((all) => all.filter((e) => e.scrollWidth > e.clientWidth).map((e) => e.textContent));
  expect(overflowing).toEqual([]);
}

async function confirm(page: Page) {
  await click(page, "Confirm");
  await expect(page.getByRole("dialog")).toBeHidden();
}

/** Calls the console's API outside the page, with the page's session. */
async function post(page: Page, method: string, data: object, headers = {}) {
  const authorization = `Bearer ${await page.evaluate(() => localStorage.getItem("session"))}`;
  const url = new URL(`/api/naradplane.v1.${method}`, page.url()).href;
  return (await page.request.post(url, { data, headers: { authorization, ...headers } })).status();
}

test("a drain runs from click to completion, throttled", async ({ page, cluster }) => {
  await cluster.start();
  await cluster.fill("orders", 3, 48_000);
  await cluster.cli("consume orders --group all --ack --follow --max 48000 --format %o"); // waits for queued records
  const toCopy = cluster.segmentBytes("node-3");
  await page.goto(`${await cluster.console()}#/moves`);
  await click(page, "Throttle");
  await page.getByLabel("MiB/s").fill("0.0625");
  await confirm(page);
  await expect(page.locator(".stats").getByText("64 KiB/s")).toBeVisible();

  await open(page, "");
  await page.getByRole("link", { name: "node-3" }).click();
  await click(page, "Decommission");
  await expect(page.getByRole("dialog")).toContainText(/orders\/\d.*naradctl-plane cluster decommission node-3/);
  expect(await cluster.cli("cluster status")).toContain("0 draining");
  await confirm(page);
  await expect(card(page, "Drain")).toContainText("Catching up");
  await open(page, "");
  await expect(page.locator(".flows path")).toHaveCount(1);
  await expect(card(page, "Moves in flight")).toContainText("throttled to 64 KiB/s");
  await expect(card(page, "Status").getByText("node-3 is draining", { exact: true })).toBeVisible();
  await open(page, "partitions?sort=-disk-use");
  await expect(page.locator("th[aria-sort=descending]")).toContainText("Owner's disk use");

  // The plan has nothing to add, and has to explain why node-3 ends up empty.
  await open(page, "plan");
  await expectFigure(figure(row(page, "node-3"), "before"), 1);
  await expectFigure(figure(row(page, "node-3"), "after"), 0);
  await expectFigure(tile(page, "moves"), 0);
  await expectFigure(tile(page, "moving"), 1);
  expect(await valueOf(tile(page, "left"))).toBeGreaterThan(0);

  const desktop = page.viewportSize() ?? phone;
  await page.setViewportSize(phone);
  await open(page, "moves");
  await expect(page.getByRole("progressbar", { name: "Copied" })).toBeInViewport({ ratio: 1 });
  await expect(figure(page, "eta")).toBeInViewport({ ratio: 1 });
  await expectNoSidewaysScrolling(page);
  await page.setViewportSize(desktop);
  await expect(figure(page, "throughput-peak")).toBeVisible(); // while the move is still in flight

  await open(page, "nodes/node-3");
  await cluster.cli("cluster settings set copy_rate_per_node=0MiB");
  await expect(page.getByText("Decommission complete")).toBeVisible();
  await open(page, "moves");
  await expect(page.getByRole("img", { name: "Median" })).toBeVisible();
  await expect.poll(() => valueOf(figure(page, "throughput-total"))).toBeGreaterThan(0.99 * toCopy);
  expect(await valueOf(figure(page, "throughput-total"))).toBeLessThan(1.5 * toCopy);
  await card(page, "History").getByRole("link", { name: "#" }).first().click();
  await expect(card(page, "Result")).toContainText("Flipped");
});

test("a blocked drain shows its reason and can be canceled", async ({ page, cluster }) => {
  await cluster.start({ agents: 2 });
  await cluster.fill("orders", 2, 1);
  await page.goto(`${await cluster.console()}#/moves`);
  await click(page, "Pause");
  await confirm(page);
  await open(page, "nodes/node-2");
  await click(page, "Decommission");
  await expect(page.getByRole("dialog")).toContainText(/would start, but cannot finish.*paused/);
  await confirm(page);
  await expect(card(page, "Drain")).toContainText(/Needs action.*paused/);
  await expect(figure(card(page, "Drain"), "time-left")).toHaveText("Unknown");

  // node-1 is now the only node that can receive partitions.
  await open(page, "nodes/node-1");
  await click(page, "Decommission");
  await expect(page.getByRole("dialog").getByRole("alert")).toContainText("would refuse");
  await expect(page.getByRole("button", { name: "Confirm" })).toBeDisabled();
  await expect(cluster.cli("cluster decommission node-1 --yes")).rejects.toThrow("refused");
  await open(page, "nodes/node-2");
  await click(page, "Cancel decommission");
  await confirm(page);
  await expect(card(page, "Drain")).toBeHidden();
});

test("a partition is found by paging, moved and pinned", async ({ page, cluster }) => {
  await cluster.start({ agents: 2 });
  await cluster.fill("orders", 60, 1);
  await page.goto(`${await cluster.console()}#/topics`);
  await expect(page.getByRole("row", { name: "orders" })).toContainText("2 nodes");
  await page.getByRole("link", { name: "orders" }).click();
  await page.getByRole("button", { name: "Partition", exact: true }).press("Enter");
  await expect(firstColumn(page, "Partitions").first()).toHaveText("orders/59");
  await click(page, "Partition");
  await click(page, "Next");
  await page.reload();
  await expect(card(page, "Partitions").getByRole("row")).toHaveCount(11);
  await page.getByRole("link", { name: "orders/55" }).click();
  await click(page, "Move");
  const destination = await page.getByLabel("Destination").inputValue();
  await page.getByLabel("Pin it there").check();
  await confirm(page);
  await expect(card(page, "Partition")).toContainText(`Owner${destination}`);
  await expect(card(page, "Why does this not move?")).toContainText("pinned");
  await click(page, "Unpin");
  await confirm(page);
  await expect(card(page, "Partition")).not.toContainText("Pinned");
});

test("a move waits until it is cut over", async ({ page, cluster }) => {
  await cluster.start({ agents: 2 });
  await cluster.fill("orders", 1, 1);
  await page.goto(`${await cluster.console()}#/topics`);
  await page.getByRole("link", { name: "orders" }).click();
  await page.getByRole("link", { name: "orders/0" }).click();
  await click(page, "Move");
  await page.getByLabel("Wait for a manual cutover").check();
  await expect(page.getByRole("dialog")).toContainText("--cutover manual");
  await confirm(page);
  await open(page, "moves");
  await expect(card(page, "In flight")).toContainText("Ready to cut over");
  await card(page, "In flight").getByRole("link", { name: "#" }).click();
  await click(page, "Cut over");
  await expect(page.getByRole("dialog")).toContainText("naradctl-plane cluster move cutover orders/0");
  await expect(page.getByRole("dialog")).toContainText(/Destinationnode-\dLag\d.*Expected downtime/);
  await confirm(page);
  await expect(card(page, "Result")).toContainText("Flipped");
  await card(page, "Result").getByRole("link", { name: "orders/0" }).click();
  await expect(card(page, "Moves")).toContainText("Flipped");
  await expect(card(page, "Kept copies")).toContainText(/No kept copies|node-\d/);
  await expect(card(page, "Service")).toHaveCount(0);
});

test("figures are true with a dead node, a new leader and no leader", async ({ page, cluster }) => {
  await cluster.start({ controllers: 3, agents: [1, 2, 10], flags: shortLease });
  await cluster.fill("orders", 12, 2400);
  await cluster.cli("consume orders --group all --ack --follow --max 2400 --format %o"); // waits for queued records
  await cluster.cli("group reset orders slow --to start");
  const onLiveNodes = cluster.segmentBytes("node-1") + cluster.segmentBytes("node-2");
  const onDeadNode = cluster.segmentBytes("node-10");
  await page.goto(await cluster.console());
  await expectFigure(tile(page, "unavailable"), 0);
  await expectFigure(tile(page, "data"), onLiveNodes + onDeadNode);
  expect(await cluster.cli("cluster status -o json")).toContain(await figure(page, "cluster-id").innerText());

  await cluster.kill("node-10");
  await expect(figure(row(page, "node-10"), "state")).toHaveText("Dead");
  await expectFigure(tile(page, "unavailable"), 4);
  await expectFigure(tile(page, "data"), onLiveNodes + onDeadNode, "stale");
  await expect(card(page, "Status")).toContainText("4 of 12 partitions of orders are down: node-10 has sent no");
  await expect(card(page, "Status").getByRole("link")).toHaveAttribute("href", /docs\/runbooks\/dead-host\.md$/);
  await expectAccessible(page);
  await tile(page, "unavailable").click();
  const partitions = card(page, "Partitions").locator("tbody tr");
  await expect(partitions).toHaveText(Array<RegExp>(4).fill(/Unavailable.*owner dead.*node-10.*last known/));
  await open(page, "topics");
  await expectFigure(figure(row(page, "orders"), "unavailable"), 4);
  await open(page, "topics/orders");
  await expect(partitions.filter({ hasText: "Unavailable" })).toHaveText(Array<RegExp>(4).fill(/node-10/));
  await expect(figure(row(page, "group:slow"), "lag")).toContainText("at least");
  await expect(figure(row(page, "group:all"), "lag")).toHaveText("Unknown");

  await open(page, "nodes");
  await expect(firstColumn(page, "Nodes")).toHaveText(["node-1", "node-2", "node-10"]);
  await click(page, "State");
  await expect(firstColumn(page, "Nodes")).toHaveText(["node-10", "node-1", "node-2"]);
  await page.getByRole("combobox", { name: "State" }).selectOption("Dead");
  await expect(firstColumn(page, "Nodes")).toHaveText(["node-10"]);
  await page.getByLabel("Min. size").fill("1000");
  await expect(page.getByText("No matching nodes.")).toBeVisible();
  await page.getByLabel("Min. disk use").fill("101");
  await expect(page.getByRole("alert")).toContainText("must be at most 100");
  await open(page, "plan");
  await expect(firstColumn(page, "Before and after")).toHaveText([/node-1\b/, /node-2/, /node-10/]);

  // A new leader has never heard from the dead node.
  const first = await cluster.leader();
  await cluster.kill(first);
  await open(page, "nodes/node-10");
  await expect(figure(partitions, "size")).toHaveText(Array<string>(4).fill("Unknown"));
  await expect(figure(page, "queued")).toHaveText("Unknown");
  await open(page, "");
  await expectFigure(tile(page, "data"), onLiveNodes, "at-least");

  await cluster.kill(await cluster.leader());
  await expect(figure(page, "verdict")).toHaveText("No leader");
  for (const name of ["data", "waiting", "copy-rate", "time-left"])
    await expect(tile(page, name)).toHaveText("Unknown");
  await expectFigure(tile(page, "unavailable"), 4, "at-least");
  await expectFigure(tile(page, "nodes-alive"), 2, "stale");
  await expect(page.getByRole("alert")).toContainText("no leader");
  await expect(page.getByText("Quorum tolerates")).toBeHidden();
});

test("data is marked stale without a leader or a connection, and recovers", async ({ page, cluster }) => {
  await cluster.start({ controllers: 3, agents: 1 });
  await page.goto(await cluster.console());
  const leader = card(page, "Controllers").getByRole("row", { name: "Leader" }).getByRole("cell").first();
  const first = await leader.innerText();
  await cluster.kill(first);
  await expect(leader).not.toHaveText(first);
  const second = await leader.innerText();
  await cluster.kill(second);
  await expect(page.getByRole("alert").first()).toContainText("Stale data");
  await expect(page.getByRole("link", { name: "node-1" })).toBeVisible();
  await cluster.spawn(first);
  await cluster.spawn(second);
  await expect(page.getByRole("status")).toContainText("OK");
  await expect(page.getByRole("alert")).toHaveCount(0);
  await cluster.kill("ui");
  await expect(page.getByRole("alert").first()).toContainText("console server is unreachable");
  await expect(page.getByRole("status")).toContainText("Disconnected");
});

test("a node is evacuated, and its partitions return", async ({ page, cluster }) => {
  await cluster.start();
  await cluster.fill("orders", 3, 1);
  await page.goto(`${await cluster.console()}#/nodes/node-1`);
  await click(page, "Evacuate");
  await expect(page.getByRole("dialog")).toContainText("drain node-1");
  await confirm(page);
  await expect(page.getByText("Safe to stop. 1 partition will return")).toBeVisible({ timeout: 30_000 });
  expect(await cluster.cli("topic describe orders")).not.toContain("node-1");
  await click(page, "End maintenance");
  await confirm(page);
  await cluster.cli("cluster maintenance stop node-1 --wait");
  expect(await cluster.cli("topic describe orders")).toContain("node-1");
  await expect(page.getByRole("button", { name: "Evacuate" })).toBeVisible();
});

test("a viewer with a client certificate can look but not act", async ({ page, cluster }) => {
  for (const command of ["init", `issue host --host ${host}`, "issue viewer"]) await cluster.cli(`tls ${command}`);
  cluster.credentials = certificate("host");
  await cluster.start({ agents: 1 });
  for (const command of ["grant host --role admin", "grant viewer --role viewer", "enforce on"])
    await cluster.cli(`cluster access ${command}`);
  await page.goto(`${await cluster.console(certificate("viewer"))}#/nodes/node-1`);
  const button = page.getByRole("button", { name: "Start maintenance" });
  await expect(button).toBeDisabled();
  await expect(button).toHaveAccessibleDescription(/needs the operator role/);
  await expect(page.getByRole("banner")).toContainText("actions need the operator role");
  expect(await post(page, "ClusterService/SetMaintenance", { nodeId: "node-1" })).toBe(403);
  expect(await cluster.cli("cluster events")).not.toContain("maintenance");
});

test("the server refuses foreign origins, used links, data loss, and actions when read-only", async ({
  page,
  cluster,
}) => {
  await cluster.start({ agents: 0 });
  const link = await cluster.console();
  expect((await page.goto(link))?.headers()["content-security-policy"]).toContain("default-src 'none'");
  await expect(page.getByText("No nodes yet. Start")).toBeVisible();
  const pause = (headers = {}) =>
    post(page, "ClusterService/UpdateSettings", { settings: { rebalancePaused: true } }, headers);
  expect(await pause({ origin: "http://127.0.0.1:1" })).toBe(403);
  expect(await pause({ host: "foreign.invalid" })).toBe(403);
  expect(await pause({ authorization: "Bearer wrong" })).toBe(401);
  expect(await pause()).toBe(200);
  expect(await post(page, "TopicService/DeleteTopic", { name: "orders" })).toBe(501);
  expect(await post(page, "ClusterService/CancelMove", { topic: "orders", acceptLoss: true })).toBe(403);
  expect(await post(page, "ClusterService/UpdateSettings", { settings: { reclaimAfter: "0s" } })).toBe(403);
  await page.evaluate(() => localStorage.clear());
  await page.goto(link);
  await expect(page.getByRole("heading")).toHaveText("Sign in from the terminal");

  await cluster.kill("ui");
  await page.goto(`${await cluster.console("--read-only")}#/moves`);
  await expect(page.getByText("Rebalancing paused")).toBeVisible();
  await expect(page.getByRole("button", { name: "Resume" })).toBeHidden();
  expect(await pause()).toBe(403);
});

test("markup in a reason stays text, in the page and in the command", async ({ page, cluster }) => {
  const reason = `<img src=x> it's "$(echo expanded)"`;
  await cluster.start({ agents: 1 });
  await page.goto(`${await cluster.console()}#/nodes/node-1`);
  await page.getByRole("button", { name: "Start maintenance" }).press("Enter");
  await page.keyboard.type(reason);
  const command = await page.getByRole("dialog").locator("code").innerText();
  await page.keyboard.press("Enter");
  await expect(card(page, "Node")).toContainText(reason);
  await expect(page.locator("main img")).toHaveCount(0);
  await click(page, "End maintenance");
  await confirm(page);
  await cluster.cli(command.replace("naradctl-plane ", ""));
  await open(page, "events?kind=Maintenance+begun");
  await expect(page.getByRole("cell", { name: reason })).toHaveCount(2);
  await expect(page.getByRole("row")).toHaveCount(3);
});

test("every view passes an accessibility check in both themes, and fits a phone", async ({ page, cluster }) => {
  await cluster.start();
  await cluster.fill("orders", 3, 1);
  await cluster.cli("cluster maintenance start node-2");
  await page.goto(await cluster.console());
  const visit = async (check: () => Promise<void>) => {
    for (const path of [
      "",
      "nodes",
      "moves",
      "topics",
      "topics/orders",
      "topics/orders/0",
      "plan",
      "events",
      "nodes/node-1",
    ]) {
      await open(page, path);
      await expect(page).toHaveTitle(`${path || "overview"} · naradctl-plane`);
      await check();
    }
    await click(page, "Decommission");
    await check();
  };
  await visit(() => expectAccessible(page));
  await page.setViewportSize(phone);
  await visit(() => expectNoSidewaysScrolling(page));
});
