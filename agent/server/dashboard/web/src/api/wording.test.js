import assert from "node:assert/strict";
import { test } from "node:test";
import { reword } from "./wording";

test("messages name fields and pages", () => {
  for (const [text, want] of [
    ["1K is too small for --disk", "1K is too small for “Disk”"],
    ['invalid request: ram: invalid size "--ram"', 'Memory: invalid size "--ram"'],
    ["use --ha together with --max-lag", "use “Highly available” together with “Maximum lag”"],
    ["see 'vzcluster template ls'", "see the Templates page"],
    ["raise the limit with 'vzcluster set web --ram SIZE'", "raise the limit with the setting “Memory”"],
    ["run 'vzcluster set web --ha' to give it a standby", "use the setting “Highly available” to give it a standby"],
  ]) {
    assert.equal(reword(text), want);
  }
});

test("commands and the flags of other programs stay", () => {
  for (const text of ["run 'vzcluster host set a --ram 1G'", "mkfs: bad option --constructor", "the name a--disk"]) {
    assert.equal(reword(text), text);
  }
});
