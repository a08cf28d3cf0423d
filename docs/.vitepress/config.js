// The configuration of the documentation site. docs/internals/site.md explains it.
import fs from "node:fs";
import path from "node:path";
import { checkSite } from "./check.js";
import { copyLinkedFiles, pagePath, repository, translateLinks } from "./links.js";
import { sidebar } from "./navigation.js";

const base = process.env.DOCS_BASE || "/";
const directories = fs.readdirSync(repository, { withFileTypes: true }).filter((entry) => entry.isDirectory());

/** Returns the anchor that GitHub gives a heading. */
const slugify = (heading) => heading.toLowerCase().replace(/[^\p{L}\p{N} _-]/gu, "").replaceAll(" ", "-");

/** Each page imports Vue, and is outside of the directory that has node_modules. */
const findVue = {
  name: "find-vue",
  resolveId(id) {
    return /^vue($|\/)/.test(id) ? this.resolve(id, path.join(repository, "docs/.vitepress/config.js")) : null;
  },
};

export default {
  title: "vzcluster",
  description: "System containers with live migration",
  head: [["link", { rel: "icon", href: "data:," }]],
  base,
  srcDir: repository,
  srcExclude: directories.filter(({ name }) => name !== "docs").map(({ name }) => `${name}/**`),
  rewrites: pagePath,
  outDir: path.join(repository, "out/docs"),
  cacheDir: path.join(repository, "out/docs-cache"),
  metaChunk: true,
  ignoreDeadLinks: true, // checkSite checks the links, and also their anchors
  markdown: {
    anchor: { slugify },
    attrs: { disable: true },
    languageAlias: { promql: "sh" },
    config: (markdown) => translateLinks(markdown, base),
  },
  vite: {
    build: { chunkSizeWarningLimit: 2000 }, // the search index, which loads at the first search
    plugins: [findVue],
  },
  themeConfig: {
    nav: [
      { text: "Tutorial", link: "/tutorial" },
      { text: "Tested software", link: "/software" },
      { text: "Commands", link: "/commands" },
    ],
    sidebar: sidebar(),
    outline: [2, 3],
    search: {
      provider: "local",
      options: {
        detailedView: true,
        miniSearch: {
          searchOptions: {
            combineWith: "AND",
            // These functions are copied to the browser as text, so they cannot use other names of this file.
            fuzzy: (term) => (term.length > 5 ? 0.2 : false),
            boostDocument: (id) => (/\/(#|internals\/|changelog|overview|glossary)/.test(id) ? 0.2 : 1),
          },
        },
      },
    },
  },
  buildEnd({ outDir }) {
    copyLinkedFiles(outDir);
    checkSite(outDir, base);
  },
};
