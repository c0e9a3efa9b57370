import { expect } from "@playwright/test";
import { test } from "./cluster";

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
  await expect(page.getByText(/2(\.\d)? MiB of/).first()).toBeVisible();
  const capture = async (name: string) => {
    await expect(page.getByText(/Loading…|Checking…/)).toHaveCount(0);
    for (const colorScheme of ["light", "dark"] as const) {
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: `../../../bin/screenshots/${name}-${colorScheme}.png` });
    }
  };
  await page.setViewportSize({ width: 1360, height: 1008 });
  await capture("overview");
  for (const path of ["moves", "nodes/node-2", "topics", "topics/orders", "plan?add=2", "events", "nodes/node-1"]) {
    await page.goto(new URL(`/#/${path}`, page.url()).href);
    await expect(page).toHaveTitle(`${path.split("?")[0]} · naradctl-plane`);
    await capture(path.replace(/\W/g, "-"));
  }
  await page.getByRole("button", { name: "Decommission" }).click();
  await capture("dialog");
});
