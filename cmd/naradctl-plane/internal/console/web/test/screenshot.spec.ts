import { type Page, expect } from "@playwright/test";
import { phone, shortLease, test } from "./cluster";

const desktop = { width: 1360, height: 1084 };

/** Saves the page in both themes, and whole as a phone shows it. */
async function capture(page: Page, name: string) {
  const path = (variant: string) => `../../../../../bin/screenshots/${name}-${variant}.png`;
  await expect(page.locator("[data-loading]")).toHaveCount(0);
  await page.setViewportSize(desktop);
  for (const colorScheme of ["dark", "light"] as const) {
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: path(colorScheme) });
  }
  await page.setViewportSize(phone);
  await page.screenshot({ path: path("phone"), fullPage: true });
  await page.setViewportSize(desktop);
}

async function captureViews(page: Page, prefix: string, paths: string[]) {
  for (const path of paths) {
    await page.goto(new URL(`/#/${path}`, page.url()).href);
    await expect(page).toHaveTitle(`${path.split("?")[0] || "overview"} · naradctl-plane`);
    await capture(page, prefix + (path.replace(/\W/g, "-") || "overview"));
  }
}

test("screenshots of a drain", async ({ page, cluster }) => {
  await cluster.start({ controllers: 3, agents: 7 });
  await cluster.fill("orders", 12, 96_000);
  await cluster.fill("payments", 6, 48_000);
  await cluster.cli("consume orders --group billing --ack --max 100");
  await cluster.cli("cluster decommission node-7 --yes --wait");
  await cluster.cli("cluster maintenance start node-6 --reason 'kernel upgrade'");
  await cluster.cli("cluster settings set copy_rate_per_node=128KiB");
  await cluster.cli("cluster decommission node-2 --yes --reason 'end of warranty'");
  await page.goto(await cluster.console());
  await page.setViewportSize(desktop);
  await expect(page.getByText(/[34](\.\d)? MiB of/).first()).toBeVisible();
  await captureViews(page, "", ["", "moves", "nodes/node-2", "plan?add=2", "events", "nodes/node-1"]);
  await page.getByRole("button", { name: "Decommission" }).click();
  await capture(page, "dialog");
});

test("screenshots of bad states", async ({ page, cluster }) => {
  await cluster.start({ controllers: 3, agents: [1, 2, 10], flags: shortLease });
  await cluster.fill("orders", 9, 36_000);
  await cluster.cli("group reset orders billing --to start");
  await cluster.cli("cluster settings set copy_rate_per_node=16KiB");
  await cluster.cli("cluster decommission node-2 --yes");
  await page.goto(await cluster.console());
  await cluster.kill("node-10");
  await expect(page.getByText("Dead", { exact: true })).toBeVisible();
  await captureViews(page, "dead-", ["", "nodes", "topics", "topics/orders", "moves", "nodes/node-10", "nodes/node-1"]);
  await page.getByRole("button", { name: "Decommission" }).click();
  await capture(page, "refused");
  await page.goto(new URL("/#/", page.url()).href);
  await expect(page.getByText("Dead", { exact: true })).toBeVisible();
  await cluster.kill("ctl-1");
  await cluster.kill("ctl-2");
  await expect(page.getByRole("status")).toContainText("No leader");
  await captureViews(page, "leaderless-", ["", "partitions"]);
});
