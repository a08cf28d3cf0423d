import assert from "node:assert/strict";
import { test } from "node:test";
import { sizeInput } from "../../format";
import { parseSize } from "./size";

test("sizes are binary, and a form keeps the size that it shows", () => {
  assert.deepEqual(
    ["", "0", "512m", " 1.5 GiB ", "2TB"].map((text) => parseSize("Disk", text)),
    [0, 0, 2 ** 29, 1.5 * 2 ** 30, 2 ** 41],
  );
  for (const size of [1024, 3 * 2 ** 30, 2 ** 30 + 1]) assert.equal(parseSize("Disk", sizeInput(size)), size);
});

test("a mistyped size is refused instead of removing the limit", () => {
  for (const text of ["16", "G", "-1G", "1X", "1,5G", "0G", "99999999T"]) {
    assert.throws(() => parseSize("Disk", text), /Disk: .* is not a size/, text);
  }
});
