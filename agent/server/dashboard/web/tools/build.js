// Builds the dashboard into ../dist: index.html, assets/NAME-HASH.ext and licenses.txt.
// With --check, it writes nothing and fails if ../dist differs.
import { build } from "esbuild";
import fs from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";

export const root = fileURLToPath(new URL("..", import.meta.url));
export const dist = path.join(root, "../dist");

/** Returns the contents of the bundle's files, by their paths in dist. */
async function bundle() {
  const { metafile, outputFiles } = await build({
    absWorkingDir: root,
    entryPoints: ["src/main.tsx", "src/icon.svg"],
    outdir: path.join(dist, "assets"),
    entryNames: "[name]-[hash]",
    chunkNames: "[name]-[hash]",
    loader: { ".svg": "copy" },
    target: ["chrome111", "firefox115", "safari16.4"],
    format: "esm",
    bundle: true,
    splitting: true,
    minify: true,
    metafile: true,
    write: false,
    legalComments: "none", // licenses.txt has the full texts
    logLevel: "warning",
  });
  const address = (file) => "/assets/" + path.basename(file);
  const outputs = Object.entries(metafile.outputs);
  const [script, { cssBundle }] = outputs.find(([, output]) => output.entryPoint === "src/main.tsx");
  const [icon] = outputs.find(([file]) => file.endsWith(".svg"));
  const page = fs
    .readFileSync(path.join(root, "src/index.html"), "utf8")
    .replace("{script}", address(script))
    .replace("{style}", address(cssBundle))
    .replace("{icon}", address(icon));

  const files = new Map([
    ["index.html", Buffer.from(page)],
    ["licenses.txt", Buffer.from(licenses(Object.keys(metafile.inputs)))],
  ]);
  for (const file of outputFiles) {
    // The main style sheet also has the rules of the parts that load later, so their own sheets are not needed.
    if (!file.path.endsWith(".css") || address(file.path) === address(cssBundle)) {
      files.set(path.relative(dist, file.path), Buffer.from(file.contents));
    }
  }
  return files;
}

/** Returns the paths in dist that are missing, different, or not among the files. */
function outdated(files) {
  const present = fs.existsSync(dist) ? fs.readdirSync(dist, { recursive: true }) : [];
  const same = (name) => present.includes(name) && files.get(name)?.equals(fs.readFileSync(path.join(dist, name)));
  return [...new Set([...present, ...files.keys()])].filter((name) => name !== "assets" && !same(name));
}

/** Writes only what has changed, so that a build as root leaves the files of a checkout with their owner. */
export async function buildDashboard() {
  const files = await bundle();
  fs.mkdirSync(path.join(dist, "assets"), { recursive: true });
  for (const name of outdated(files)) {
    if (files.has(name)) fs.writeFileSync(path.join(dist, name), files.get(name));
    else fs.rmSync(path.join(dist, name), { recursive: true, force: true });
  }
}

async function checkDashboard() {
  const names = outdated(await bundle());
  if (names.length === 0) return;
  console.error(`the dashboard's bundle is outdated (${names.join(", ")}); run 'make dashboard' and commit the result`);
  process.exitCode = 1;
}

/** Returns the license texts of the packages that the input files belong to. */
function licenses(inputs) {
  const packages = new Set(inputs.map((file) => file.match(/^.*node_modules\/(@[^/]+\/)?[^/]+/)?.[0]).filter(Boolean));
  const texts = [...packages].sort().map((directory) => {
    const read = (file) => fs.readFileSync(path.join(root, directory, file), "utf8");
    const { name, version } = JSON.parse(read("package.json"));
    const file = fs.readdirSync(path.join(root, directory)).find((file) => /^licen[sc]e/i.test(file));
    if (!file) throw new Error(`the package ${name} has no license file`);
    return `== ${name} ${version} ==\n\n${read(file).trim()}\n`;
  });
  return ["The vzcluster dashboard contains these libraries.\n", ...texts].join("\n");
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  await (process.argv[2] === "--check" ? checkDashboard() : buildDashboard());
}
