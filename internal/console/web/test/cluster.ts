// A cluster of real processes for one test.
import { test as base, expect } from "@playwright/test";
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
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

  async start({ controllers = 1, agents = 3, flags = "" } = {}) {
    this.controllers = await freeAddresses(controllers);
    const peers = this.controllers.map((address, i) => `ctl-${i + 1}=${address}`).join();
    for (const [i, address] of this.controllers.entries()) {
      const name = `ctl-${i + 1}`;
      await this.spawn(
        name,
        `controller --name ${name} --listen ${address} --peers ${peers} --data-dir ${name} ${flags} ${this.credentials}`,
      );
    }
    for (let i = 0; i < agents; i++) {
      const name = `node-${i + 1}`;
      const network = `--listen ${host}:0 --controllers ${this.controllers.join()} --zone rack-${"abc"[i % 3]}`;
      await this.spawn(name, `agent --node-id ${name} --data-dir ${name} ${network} ${this.credentials}`);
    }
    await expect
      .poll(async () => (await this.cli("cluster members --timeout 45s")).split(" ago").length - 1)
      .toBe(agents);
  }

  /** Starts a console and returns its sign-in link. */
  async console(flags = ""): Promise<string> {
    return /http:\S+/.exec(await this.spawn("ui", `ui --listen 127.0.0.1:0 ${flags}`))?.[0] ?? "";
  }

  async fill(topic: string, partitions: number, kibibytes: number) {
    await this.cli(`topic create ${topic} --partitions ${partitions}`);
    await this.cli(`produce ${topic} --timeout 120s`, `${"x".repeat(1023)}\n`.repeat(kibibytes));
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
