import assert from "node:assert/strict";
import { test } from "node:test";
import { picture, readKept, ribbons, samePlan, scale, totals } from "./model";

const offers = ["a", "b", "c"].map((name) => ({ name, ram: 100, cpus: 4 }));
const guests = [
  { id: 1, name: "web", host: "a", ram: 10, cpus: 1 },
  { id: 2, name: "db", host: "a", ram: 30, cpus: 2, ha: { standby: "b" } },
  { id: 3, name: "waiting", host: "", ram: 500 },
];
const step = (container, from, to, status) => ({ container, name: "", from, to, status });
const loads = (plan, all = guests) =>
  picture(offers, all, plan, "ram")
    .rows.map((row) => `${row.before.reserved}>${row.after.reserved}`)
    .join(" ");

test("a preview moves reservations, including those of standbys", () => {
  assert.equal(loads({}), "40>40 30>30 0>0");
  assert.equal(loads({ steps: [step(1, "a", "c")] }), "40>30 30>30 0>10");
  assert.equal(loads({ standbys: [{ container: 2, name: "db", from: "b", to: "c" }] }), "40>40 30>0 0>30");
  assert.equal(loads({ standbys: [{ container: 2, name: "db", from: "b", to: "" }] }), "40>40 30>0 0>0");
  assert.equal(picture(offers, guests, { steps: [step(2, "a", "c")] }, "cpus").rows[2].after.reserved, 2);
});

test("the picture stays the same while the plan runs", () => {
  const moved = guests.map((g) => (g.id === 1 ? { ...g, host: "c" } : g));
  assert.equal(loads({ steps: [step(1, "a", "c", "done")] }, moved), "40>30 30>30 0>10");
});

test("detours, retries and failures are drawn once", () => {
  const flows = (...steps) =>
    picture(offers, guests, { steps }, "ram").flows.map((f) => `${f.from}>${f.to} ${f.count} ${f.state}`);
  assert.deepEqual(flows(step(1, "a", "b", "done"), step(1, "b", "c")), ["a>c 1 planned"]);
  assert.deepEqual(flows(step(1, "a", "b", "failed"), step(1, "a", "c", "running")), ["a>c 1 running"]);
  assert.deepEqual(flows(step(1, "a", "c", "done"), step(2, "a", "c")), ["a>c 2 planned"]);
  assert.deepEqual(flows(step(1, "a", "b", "withdrawn")), []);
  assert.deepEqual(flows(step(99, "a", "b"), step(1, "a", "removed")), []);
  const sum = totals([step(1, "a", "b", "failed"), step(1, "a", "c", "done"), step(2, "a", "c", "withdrawn")]);
  assert.deepEqual([sum.migrations, sum.done, sum.abandoned], [2, 1, 1]);
});

test("a container that must stay is marked, with its reason", () => {
  const entry = "web stays on a: memory: b is full";
  assert.deepEqual(readKept(entry), { name: "web", host: "a", why: "memory: b is full" });
  assert.deepEqual(readKept("and 3 more"), { why: "and 3 more" });
  assert.equal(picture(offers, guests, { kept: [entry] }, "ram").rows[0].after.blocks.at(-1).state, "blocked");
});

test("the scale and the ribbons fit 30 hosts with 1,000 containers", () => {
  const hosts = Array.from({ length: 30 }, (_, i) => ({ name: `h${i}`, ram: 40, cpus: 1 }));
  const many = Array.from({ length: 1000 }, (_, id) => ({ id, name: `c${id}`, host: `h${id % 30}`, ram: 1 }));
  const steps = many.filter((g) => g.id % 30 < 10).map((g) => step(g.id, g.host, `h${10 + (g.id % 7)}`));
  const { rows, flows } = picture(hosts, many, { steps }, "ram");
  assert.equal(
    rows.reduce((n, row) => n + row.after.containers, 0),
    1000,
  );
  assert.ok(rows.every((row) => row.after.reserved <= row.offer * scale(rows) + 1e-9));
  for (const r of ribbons(
    hosts.map((h) => h.name),
    flows,
  )) {
    assert.deepEqual([`h${Math.floor(r.start)}`, `h${Math.floor(r.start + r.width)}`], [r.from, r.from]);
    assert.deepEqual([`h${Math.floor(r.end)}`, `h${Math.floor(r.end + r.width)}`], [r.to, r.to]);
  }
});

test("plans differ by their effects only", () => {
  const [x, y] = [step(1, "a", "b"), step(2, "a", "c")];
  assert.ok(samePlan({ steps: [x, y] }, { steps: [y, { ...x, cost: { bytes: 1, seconds: 1 } }] }));
  for (const other of [
    { steps: [x, y] },
    { steps: [{ ...x, to: "c" }] },
    { steps: [{ ...x, mode: "near-live" }] },
    { steps: [x], freed: ["a"] },
    { steps: [x], standbys: [{ container: 2, name: "db", from: "b", to: "" }] },
  ]) {
    assert.ok(!samePlan({ steps: [x] }, other), JSON.stringify(other));
  }
});
