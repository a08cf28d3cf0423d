import assert from "node:assert/strict";
import fs from "node:fs";
import { test } from "node:test";
import { phases } from "./phases";

test("every stage that a migration reports belongs to exactly one phase", () => {
  const directory = "../../../../migrate/";
  const files = fs.readdirSync(directory).filter((name) => /(?<!_test)\.go$/.test(name));
  const source = files.map((name) => fs.readFileSync(directory + name, "utf8")).join("");
  const lastStage = source.match(/\) lastStage\(\) string \{.*?\n\}/s)[0];
  const stages = [...source.matchAll(/progress\.stage\(\w+, "(\w[^"]*)"/g), ...lastStage.matchAll(/"([^"]+)"/g)];
  assert.ok(stages.length > 10, "the stages were not found in the Go source");
  for (const [, name] of stages) assert.equal(phases.filter(({ stage }) => stage.test(name)).length, 1, name);
});
