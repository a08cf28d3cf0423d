// Checks the finished site, as a browser would follow it.
import fs from "node:fs";
import path from "node:path";

const origin = "http://site.invalid";

/** Throws if a page has a broken link or anchor, or loads something from another host. */
export function checkSite(site, base) {
  const files = new Set(fs.readdirSync(site, { recursive: true }));
  const names = [...files].filter((name) => name.endsWith(".html"));
  const pages = new Map(names.map((name) => [name, fs.readFileSync(path.join(site, name), "utf8")]));

  function fault(page, tag, link) {
    const url = new URL(link, origin + base + page);
    if (url.protocol === "data:") return null;
    if (url.origin !== origin) return tag === "a" ? null : "is loaded from another host";

    const file = decodeURIComponent(url.pathname.replace(/\/$/, "/index.html").slice(base.length));
    if (!url.pathname.startsWith(base) || !files.has(file)) return "does not exist";

    const anchor = decodeURIComponent(url.hash.slice(1));
    if (anchor && !pages.get(file)?.includes(` id="${anchor}"`)) return "names no heading";
    return null;
  }

  const faults = new Set();
  for (const [page, html] of pages) {
    for (const [, tag, link] of html.matchAll(/<(\w+)\b[^>]* (?:href|src)="([^"]*)"/g)) {
      const reason = fault(page, tag, link);
      if (reason) faults.add(`${page}: ${link} ${reason}`);
    }
  }
  if (faults.size > 0) throw new Error(`the site has broken links:\n${[...faults].join("\n")}`);
}
