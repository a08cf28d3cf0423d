// What a plan does to the hosts. Nothing here touches the page or the API.

export type Resource = "ram" | "cpus";

export interface Step {
  container: number;
  name: string;
  from: string;
  to: string;
  why?: string;
  mode?: string;
  status?: string;
  reason?: string;
  operation?: string;
  cost?: { bytes: number; seconds: number; downtime_ms?: number; assumed?: boolean };
}

export interface Plan {
  steps?: Step[] | null;
  standbys?: { container: number; name: string; from: string; to: string }[] | null;
  freed?: string[] | null;
  kept?: string[] | null;
}

export interface Guest {
  id: number;
  name: string;
  host: string;
  ram?: number;
  cpus?: number;
  ha?: { standby?: string };
}

/** What a host offers to containers, in bytes and cores. */
export interface Offer {
  name: string;
  ram: number;
  cpus: number;
}

/** A container or a standby on one side of the picture. */
export interface Block {
  id: number;
  name: string;
  standby: boolean;
  size: number;
  from: string;
  to: string; // empty for a standby that is removed
  state: "stays" | "blocked" | "planned" | "running" | "done";
}

export interface Side {
  blocks: Block[];
  reserved: number;
  containers: number; // without standbys
}

export interface Row {
  host: string;
  offer: number;
  before: Side;
  after: Side;
  changed: boolean;
}

/** The migrations from one host to another. */
export interface Flow {
  from: string;
  to: string;
  size: number;
  count: number;
  state: "planned" | "running" | "done";
}

export const abandoned = (step: Step) => step.status === "failed" || step.status === "withdrawn";

/** Splits an entry of a plan's "kept". An entry about a host has only a reason. */
export function readKept(entry: string): { name?: string; host?: string; why: string } {
  const [, name, host, why] = /^(.+?) stays on (\S+): (.*)$/s.exec(entry) ?? [];
  return why === undefined ? { why: entry } : { name, host, why };
}

/**
 * Returns the hosts before and after a plan, which may have run in part. A container can have several steps, because of
 * a retry or a detour. It is drawn once, from its first source to its last target.
 */
export function picture(offers: Offer[], guests: Guest[], plan: Plan, resource: Resource) {
  const steps = new Map<number, Step[]>();
  for (const step of plan.steps ?? []) steps.set(step.container, [...(steps.get(step.container) ?? []), step]);
  const kept = new Set((plan.kept ?? []).map(readKept).map((k) => `${k.host}/${k.name}`));
  const standbys = new Map((plan.standbys ?? []).map((move) => [move.container, move]));

  const blocks: Block[] = [];
  for (const { id, name, host, ha, [resource]: size = 0 } of guests) {
    const all = steps.get(id) ?? [];
    const valid = all.filter((step) => !abandoned(step));
    const from = all[0]?.from ?? host;
    const to = valid.at(-1)?.to ?? from;
    let state: Block["state"] = "planned";
    if (from === to) state = all.length > valid.length || kept.has(`${host}/${name}`) ? "blocked" : "stays";
    else if (valid.some((step) => step.status === "running")) state = "running";
    else if (valid.every((step) => step.status === "done")) state = "done";
    blocks.push({ id, name, standby: false, size, from, to, state });

    const move = standbys.get(id);
    const at = ha?.standby ?? "";
    const standby = { id, name, standby: true, size };
    if (move) blocks.push({ ...standby, from: move.from, to: move.to, state: at === move.from ? "planned" : "done" });
    else if (at) blocks.push({ ...standby, from: at, to: at, state: "stays" });
  }
  // What stays comes first, so that it has the same place on both sides.
  const rank = (b: Block) => (b.from !== b.to ? 3 + Number(b.standby) : b.state === "blocked" ? 2 : Number(b.standby));
  blocks.sort((a, b) => rank(a) - rank(b) || b.size - a.size || a.id - b.id);

  const side = (): Side => ({ blocks: [], reserved: 0, containers: 0 });
  const rows = new Map<string, Row>(
    offers.map((o) => [o.name, { host: o.name, offer: o[resource], before: side(), after: side(), changed: false }]),
  );
  const flows = new Map<string, Flow>();
  for (const block of blocks) {
    const [source, target] = [rows.get(block.from), rows.get(block.to)];
    for (const s of [source?.before, target?.after]) {
      if (!s) continue;
      s.blocks.push(block);
      s.reserved += block.size;
      s.containers += Number(!block.standby);
    }
    if (block.from === block.to) continue;
    for (const row of [source, target]) if (row) row.changed = true;
    if (!source || !target || block.standby) continue;
    const key = `${block.from}/${block.to}`;
    const flow = flows.get(key) ?? { from: block.from, to: block.to, size: 0, count: 0, state: "done" };
    flow.size += block.size;
    flow.count++;
    if (block.state === "running" || (block.state === "planned" && flow.state === "done")) flow.state = block.state;
    flows.set(key, flow);
  }
  return { rows: [...rows.values()], flows: [...flows.values()] };
}

/** The reserved part of a host, where 1 is all of it. */
export const share = (row: Row, side: Side) => (row.offer > 0 ? side.reserved / row.offer : 0);

/** The share of a host at which the bars end. It is below 1 in a nearly empty cluster, to keep containers visible. */
export function scale(rows: Row[]): number {
  const most = Math.max(0, ...rows.flatMap((row) => [share(row, row.before), share(row, row.after)]));
  return [0.05, 0.1, 0.25, 0.5, 1].find((end) => most <= end) ?? most;
}

export interface Ribbon extends Flow {
  start: number; // the upper edge at the source
  end: number; // the upper edge at the target
  width: number;
}

/** Places flows between two columns of hosts, in units of one row. The ribbons of one host do not overlap. */
export function ribbons(hosts: string[], flows: Flow[]): Ribbon[] {
  const index = new Map(hosts.map((host, i) => [host, i]));
  const at = (host: string) => index.get(host)!;
  const total = (end: "from" | "to", host: string) => flows.reduce((n, f) => n + (f[end] === host ? f.count : 0), 0);
  const unit = 0.56 / Math.max(3, ...hosts.flatMap((host) => [total("from", host), total("to", host)]));
  const edges = (end: "from" | "to") => hosts.map((host, i) => i + 0.5 - (total(end, host) * unit) / 2);
  const [left, right] = [edges("from"), edges("to")];
  return [...flows]
    .sort((a, b) => at(a.from) - at(b.from) || at(a.to) - at(b.to))
    .map((flow) => {
      const ribbon = { ...flow, start: left[at(flow.from)]!, end: right[at(flow.to)]!, width: flow.count * unit };
      left[at(flow.from)]! += ribbon.width;
      right[at(flow.to)]! += ribbon.width;
      return ribbon;
    });
}

/** Sums up the steps of a plan. A step that was repeated counts once. */
export function totals(steps: Step[]) {
  const lastIndex = new Map(steps.map((step, i) => [step.container, i]));
  const counted = steps.filter((step, i) => !abandoned(step) || lastIndex.get(step.container) === i);
  return {
    migrations: counted.length,
    done: counted.filter((step) => step.status === "done").length,
    abandoned: counted.filter(abandoned).length,
    restarts: counted.filter((step) => step.mode === "near-live").length,
    bytes: counted.reduce((n, step) => n + (step.cost?.bytes ?? 0), 0),
    downtimeMS: counted.reduce((n, step) => Math.max(n, step.cost?.downtime_ms ?? 0), 0),
    assumed: counted.some((step) => step.cost?.assumed),
  };
}

/** Reports whether two plans do the same. Estimates and the order of the steps may differ. */
export function samePlan(a: Plan, b: Plan): boolean {
  const effects = (plan: Plan) =>
    [
      ...(plan.steps ?? []).map((s) => `migrate ${s.container} ${s.from} ${s.to} ${s.mode ?? ""}`),
      ...(plan.standbys ?? []).map((s) => `standby ${s.container} ${s.from} ${s.to}`),
      ...(plan.freed ?? []).map((host) => `free ${host}`),
    ]
      .sort()
      .join();
  return effects(a) === effects(b);
}
