// Searches the index of the built site as the search dialog does.
import assert from "node:assert";
import fs from "node:fs";
import test from "node:test";
import Search from "./search.js";

const chunks = new URL("../../out/docs/assets/chunks/", import.meta.url);
const chunk = fs.readdirSync(chunks).find((name) => name.startsWith("@localSearchIndexroot"));
const module = fs.readFileSync(new URL(chunk, chunks), "base64");
const { default: json } = await import(`data:text/javascript;base64,${module}`);
const index = Search.loadJSON(json, { fields: ["title", "titles", "text"], storeFields: ["title", "titles"] });

const base = process.env.DOCS_BASE || "/";
const queries = fs.readFileSync(new URL("queries.txt", import.meta.url), "utf8");

test("each query finds its section among the first three", () => {
  const misses = [];
  for (const [, query, answers] of queries.matchAll(/^([^#\n]+): (.+)$/gm)) {
    const found = index.search(query).slice(0, 3).map(({ id }) => id.slice(base.length).replace(".html", ""));
    if (!answers.split(" ").some((id) => found.includes(id))) misses.push(`${query}: got ${found.join(" ")}`);
  }
  assert.deepEqual(misses, []);
});
