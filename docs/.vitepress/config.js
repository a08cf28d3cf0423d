// The configuration of the documentation site. docs/internals/site.md explains it.
import fs from "node:fs";
import path from "node:path";
import { checkSite } from "./check.js";
import { copyLinkedFiles, pagePath, repository, translateLinks } from "./links.js";
import { sidebar } from "./navigation.js";
import { indexOptions } from "./search.js";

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

/** Gives the search dialog our search in place of MiniSearch. */
const ownSearch = {
  name: "own-search",
  enforce: "pre",
  resolveId(id, importer) {
    const isForDialog = id === "minisearch" && importer.includes("VPLocalSearchBox");
    return isForDialog ? path.join(repository, "docs/.vitepress/search.js") : null;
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
    plugins: [findVue, ownSearch],
  },
  themeConfig: {
    nav: [
      { text: "Tutorial", link: "/tutorial" },
      { text: "Guides", link: "/contents" },
      { text: "Tested software", link: "/software" },
      { text: "Commands", link: "/commands" },
    ],
    sidebar: sidebar(),
    outline: [2, 3],
    search: {
      provider: "local",
      options: {
        detailedView: true,
        miniSearch: { options: indexOptions },
      },
    },
  },
  buildEnd({ outDir }) {
    copyLinkedFiles(outDir);
    checkSite(outDir, base);
  },
};
