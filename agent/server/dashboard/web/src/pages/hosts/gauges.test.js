import assert from "node:assert/strict";
import { test } from "node:test";
import { gaugesOf, sizeOf } from "./gauges";

const host = {
  alive: true,
  capacity: { milli_cpu: 4000, ram: 1000 },
  reserve: { ram: 200 },
  reserved: { milli_cpu: 5000, ram: 900 },
  offered_cpu: 40_000,
  offered_ram: 2400,
  used_cpu: 250,
  used_ram: 100,
  usable_ram: 800,
};

test("limits count against the offer with overcommit", () => {
  assert.deepEqual(gaugesOf(host).ram, { reserved: 900, offer: 2400, used: 100, usable: 800 });
  assert.deepEqual(sizeOf({ ram: 900, cpus: 5 }, { ram_percent: 300 }), { ram: 900, cpus: 5 });
});

test("demands count against the real capacity, and the containers add up to their host", () => {
  const { ram, cpus } = gaugesOf({ ...host, by_demand: { reserved: { milli_cpu: 500, ram: 300 } } });
  assert.deepEqual([ram.reserved, ram.offer, cpus.reserved, cpus.offer], [300, 800, 0.5, 4]);
  const policy = { reserve_by_demand: true, ram_percent: 300, cpu_percent: 1000 };
  const measured = { ram: 4000, cpus: 2, reserved_demand: { milli_cpu: 4000, ram: 600 } };
  assert.deepEqual(sizeOf(measured, policy), { ram: 200, cpus: 0.4 });
  assert.deepEqual(sizeOf({ ram: 300, cpus: 1 }, policy), { ram: 100, cpus: 0.1 });
});
