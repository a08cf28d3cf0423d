// Builds the navigation from the indexes that readers of the repository use.
import fs from "node:fs";
import path from "node:path";
import { pagePath, repository } from "./links.js";

const read = (file) => fs.readFileSync(path.join(repository, file), "utf8");

/** Returns an entry for each match of a pattern that captures a text and a link relative to the directory. */
function entries(text, pattern, directory) {
  return [...text.matchAll(pattern)].map(([, title, target]) => ({
    text: title[0].toUpperCase() + title.slice(1),
    link: `/${pagePath(path.join(directory, target))}`,
  }));
}

/** Returns VitePress's sidebar. It throws if a page is in no index. */
export function sidebar() {
  const sections = read("docs/README.md").split(/^## /m).slice(1);
  const guides = sections.map((section) => ({
    text: section.split("\n")[0],
    collapsed: false,
    items: entries(section, /^- \[(.+?)\]\((.+?)\)/gm, "docs"),
  }));
  const notes = entries(read("docs/internals/README.md"), /\[([^\]]+)\]\(([\w-]+\.md)\)/g, "docs/internals");

  const listed = [...guides.flatMap((group) => group.items), ...notes].map((entry) => entry.link);
  for (const directory of ["docs", "docs/internals"]) {
    const pages = fs.readdirSync(path.join(repository, directory)).filter((name) => name.endsWith(".md"));
    for (const name of pages.filter((name) => name !== "README.md" && name !== "index.md")) {
      if (!listed.includes(`/${pagePath(`${directory}/${name}`)}`)) {
        throw new Error(`${directory}/${name} is not in the navigation; add it to ${directory}/README.md`);
      }
    }
  }
  return { "/": guides, "/internals/": [{ text: "Internals", link: "/internals/", items: notes }] };
}
