// Builds the dashboard into ../dist: index.html, assets/NAME-HASH.ext and licenses.txt.
import { build } from "esbuild";
import fs from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";

export const root = fileURLToPath(new URL("..", import.meta.url));
export const dist = path.join(root, "../dist");

export async function buildDashboard() {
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

  fs.rmSync(path.join(dist, "assets"), { recursive: true, force: true });
  fs.mkdirSync(path.join(dist, "assets"), { recursive: true });
  for (const file of outputFiles) {
    // The main style sheet also has the rules of the parts that load later, so their own sheets are not needed.
    if (!file.path.endsWith(".css") || address(file.path) === address(cssBundle)) {
      fs.writeFileSync(file.path, file.contents);
    }
  }
  fs.writeFileSync(path.join(dist, "licenses.txt"), licenses(Object.keys(metafile.inputs)));
  fs.writeFileSync(path.join(dist, "index.html"), page); // last, because make looks at this file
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

if (process.argv[1] === fileURLToPath(import.meta.url)) await buildDashboard();
