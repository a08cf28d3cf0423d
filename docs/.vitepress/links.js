// Translates the relative links of the repository into those of the site.
import fs from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";

export const repository = fileURLToPath(new URL("../..", import.meta.url));

/** The files and directories other than pages that a page links to, relative to the repository. */
const linkedFiles = new Set();

/** Returns the path of a page in the site, given its path in the repository. */
export function pagePath(file) {
  if (file === "README.md") return "overview.md";
  if (file === "docs/README.md") return "contents.md"; // docs/index.md is the first page
  if (!file.startsWith("docs/")) return file.toLowerCase();
  return file.slice("docs/".length).replace("README.md", "index.md");
}

/** Adds the translation to a markdown-it parser. */
export function translateLinks(markdown, base) {
  markdown.core.ruler.push("repository-links", ({ tokens, env }) => {
    const links = tokens.flatMap((token) => token.children ?? []).filter((token) => token.type === "link_open");
    for (const link of links) {
      const href = link.attrGet("href");
      if (/^(#|[a-z]+:)/.test(href)) continue;

      const [target, anchor] = href.split("#");
      const file = path.relative(repository, path.resolve(path.dirname(env.realPath ?? env.path), target));
      if (file.endsWith(".md")) {
        link.attrSet("href", `/${pagePath(file)}${anchor ? `#${anchor}` : ""}`);
        continue;
      }
      linkedFiles.add(file);
      link.attrSet("href", base + copyPath(file));
      link.attrSet("target", "_self"); // VitePress then does not take it for a page
    }
  });
}

const isDirectory = (file) => fs.statSync(path.join(repository, file), { throwIfNoEntry: false })?.isDirectory();

/** Returns the path of a file's copy in the site. The suffix makes a browser show a file that it would download. */
function copyPath(file) {
  if (isDirectory(file)) return `files/${file}/index.html`;
  return /\.(json|txt|png|gif|svg)$/.test(file) ? `files/${file}` : `files/${file}.txt`;
}

/** Copies the linked files into the site. A directory gets a list of its files. checkSite reports missing ones. */
export function copyLinkedFiles(site) {
  for (const file of linkedFiles) {
    const source = path.join(repository, file);
    if (!fs.existsSync(source)) continue;

    const copy = path.join(site, copyPath(file));
    fs.mkdirSync(path.dirname(copy), { recursive: true });
    if (!isDirectory(file)) {
      fs.copyFileSync(source, copy);
      continue;
    }
    const items = fs.readdirSync(source).map((name) => {
      const entry = `${file}/${name}`;
      linkedFiles.add(entry); // the loop also visits this one
      return `<li><a href="${path.relative(`files/${file}`, copyPath(entry))}">${name}</a></li>`;
    });
    fs.writeFileSync(copy, `<!doctype html><title>${file}</title><h1>${file}</h1><ul>${items.join("")}</ul>`);
  }
}
