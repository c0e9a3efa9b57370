// A cluster of real processes for one test.
import { test as base, expect } from "@playwright/test";
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readdirSync, rmSync, statSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

const binary = process.env.NARADCTL_PLANE ?? "naradctl-plane";
// Outgoing connections use ports of 127.0.0.1, so they cannot take a port that was reserved on this address.
export const host = "127.0.0.76";

async function freeAddresses(n: number): Promise<string[]> {
  const servers = Array.from({ length: n }, () => createServer().listen(0, host));
  await Promise.all(servers.map((s) => once(s, "listening")));
  const addresses = servers.map((s) => `${host}:${(s.address() as AddressInfo).port}`);
  await Promise.all(servers.map((s) => once(s.close(), "close")));
  return addresses;
}

/** Controller flags that declare a node dead sooner, but not so soon that a loaded machine does. */
export const shortLease = "--lease-ttl 7s --dead-after 15s";
export const phone = { width: 375, height: 740 };

export const certificate = (name: string) => `--tls-ca ca.crt --tls-cert ${name}.crt --tls-key ${name}.key`;

export class Cluster {
  controllers: string[] = [];
  /** Flags that the daemons and the CLI authenticate with. */
  credentials = "";
  private readonly dir = mkdtempSync(join(tmpdir(), "console-"));
  private readonly processes = new Map<string, { child: ChildProcess; command: string; closed: Promise<unknown> }>();

  private options() {
    return {
      cwd: this.dir,
      env: { ...process.env, XDG_CONFIG_HOME: this.dir, NARADPLANE_ADDR: this.controllers.join() },
    };
  }

  /** Runs a CLI command, given as shell words. */
  async cli(command: string, input = ""): Promise<string> {
    const result = promisify(execFile)(
      "sh",
      ["-c", `exec "$0" ${command} ${this.credentials}`, binary],
      this.options(),
    );
    result.child.stdin?.on("error", () => {}).end(input); // the command may exit without reading
    return (await result).stdout;
  }

  /** Starts a process, or restarts it with its last command, and returns its output up to its first address. */
  async spawn(name: string, command = this.processes.get(name)?.command ?? ""): Promise<string> {
    const child = spawn(binary, command.trim().split(/ +/), this.options());
    this.processes.set(name, { child, command, closed: once(child, "close") });
    let output = "";
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (chunk) => (output += String(chunk)));
    await expect.poll(() => output, { intervals: [50] }).toMatch(/listening on|token=\w+\n/);
    return output;
  }

  async kill(name: string) {
    const p = this.processes.get(name);
    p?.child.kill("SIGKILL");
    await p?.closed;
  }

  /** Starts a cluster. agents is their number, or the numbers in their names. */
  async start({
    controllers = 1,
    agents = 3,
    flags = "",
  }: { controllers?: number; agents?: number | number[]; flags?: string } = {}) {
    const numbers = Array.isArray(agents) ? agents : Array.from({ length: agents }, (_, i) => i + 1);
    this.controllers = await freeAddresses(controllers);
    const peers = this.controllers.map((address, i) => `ctl-${i + 1}=${address}`).join();
    for (const [i, address] of this.controllers.entries()) {
      const name = `ctl-${i + 1}`;
      await this.spawn(
        name,
        `controller --name ${name} --listen ${address} --peers ${peers} --data-dir ${name} ${flags} ${this.credentials}`,
      );
    }
    for (const [i, number] of numbers.entries()) {
      const name = `node-${number}`;
      const network = `--listen ${host}:0 --controllers ${this.controllers.join()} --zone rack-${"abc"[i % 3]}`;
      await this.spawn(name, `agent --node-id ${name} --data-dir ${name} ${network} ${this.credentials}`);
    }
    await expect
      .poll(async () => (await this.cli("cluster members --timeout 45s")).split(" ago").length - 1)
      .toBe(numbers.length);
  }

  /** Returns the name of the leader, once there is one. */
  async leader(): Promise<string> {
    let leader = "";
    const find = async () => {
      const status = await this.cli("cluster status -o json").catch((error: { stdout: string }) => error.stdout);
      return (leader = /"leader":\s*"([^"]+)"/.exec(status)?.[1] ?? "");
    };
    await expect.poll(find).not.toBe("");
    return leader;
  }

  /** Returns the sizes of the log segments that a node has on its disk, in total. */
  segmentBytes(node: string): number {
    const files = readdirSync(join(this.dir, node), { recursive: true, withFileTypes: true });
    const segments = files.filter((file) => /^\d{20}\.log$/.test(file.name));
    return segments.reduce((sum, file) => sum + statSync(join(file.parentPath, file.name)).size, 0);
  }

  /** Starts a console and returns its sign-in link. */
  async console(flags = ""): Promise<string> {
    return /http:\S+/.exec(await this.spawn("ui", `ui --listen 127.0.0.1:0 ${flags}`))?.[0] ?? "";
  }

  async fill(topic: string, partitions: number, kibibytes: number) {
    await this.cli(`topic create ${topic} --partitions ${partitions}`);
    // A node that the leader had not reached yet gets its share by moves.
    const spread = async () => {
      const { members } = JSON.parse(await this.cli("cluster members -o json")) as { members: { owned?: number }[] };
      const owned = members.map((m) => m.owned ?? 0);
      return Math.max(...owned) - Math.min(...owned);
    };
    await expect.poll(spread).toBeLessThanOrEqual(1);
    // Keys spread the records the same way in every run.
    const lines = Array.from({ length: kibibytes }, (_, key) => `${`${key}:`.padEnd(1023, "x")}\n`);
    await this.cli(`produce ${topic} --key-separator : --timeout 120s`, lines.join(""));
  }

  async close() {
    for (const name of this.processes.keys()) await this.kill(name);
    rmSync(this.dir, { recursive: true });
  }
}

export const test = base.extend<{ cluster: Cluster }>({
  cluster: async ({ page }, use) => {
    const errors: string[] = [];
    page.on("pageerror", (error) => errors.push(error.message));
    const cluster = new Cluster();
    await use(cluster);
    await cluster.close();
    expect(errors).toEqual([]);
  },
});
