import assert from "node:assert/strict";
import { test } from "node:test";
import { requestOf, sectionsOf, valuesOf } from "./model";

const table = [
  { key: "ram", group: "Common flags", default: "512M", unset: "0" },
  { key: "sleep_after", group: "Starting", unset: "never" },
  { key: "publish", group: "Common flags", list: true },
  { key: "unpublish", group: "Network", list: true, edit: true },
  { key: "labels", group: "Names and labels", list: true },
  { key: "firewall", group: "Firewall and source filter", list: true },
  { key: "future", group: "New group" },
];

test("a new container gets only what the user has changed", () => {
  const before = valuesOf(table);
  assert.deepEqual(requestOf(table, before, before), {});
  assert.deepEqual(requestOf(table, before, { ...before, ram: "", publish: " 80:80\n\n" }), {
    ram: "0",
    publish: ["80:80"],
  });
});

test("a change removes the entries that are gone, before it adds others", () => {
  const removal = (key, word) => ({ key, word });
  const texts = [
    { key: "ram", words: ["1G"] },
    { key: "sleep_after", words: ["5m0s"] },
    { key: "publish", words: ["1:1", "2:2"], remove: [removal("unpublish", "1:1"), removal("unpublish", "2:2")] },
    { key: "labels", words: ["a=1"], remove: [removal("labels", "a=")] },
    { key: "firewall", words: ["deny else"] },
  ];
  const before = valuesOf(table, texts);
  const now = { ...before, sleep_after: "", publish: "2:2\n3:3", labels: "a=2", firewall: "" };
  assert.deepEqual(requestOf(table, before, now, texts), {
    sleep_after: "never",
    unpublish: ["1:1"],
    publish: ["3:3"],
    labels: ["a=", "a=2"],
    firewall: [],
  });
});

test("a setting that the dashboard does not know gets a field", () => {
  assert.deepEqual(sectionsOf(table).at(-1), { title: "New group", settings: [table.at(-1)] });
});
