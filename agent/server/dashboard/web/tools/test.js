// Runs the *.test.js files below src. They are bundled first, because Node.js 18 cannot import TypeScript.
import { buildSync } from "esbuild";
import { spawnSync } from "node:child_process";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { root } from "./build.js";

const outdir = fs.mkdtempSync(path.join(os.tmpdir(), "vzcluster-dashboard-"));
try {
  const { metafile } = buildSync({
    absWorkingDir: root,
    entryPoints: ["src/**/*.test.js"],
    outdir,
    platform: "node",
    bundle: true,
    metafile: true,
  });
  const files = Object.keys(metafile.outputs).map((file) => path.resolve(root, file));
  process.exitCode = spawnSync(process.execPath, ["--test", ...files], { stdio: "inherit" }).status ?? 1;
} finally {
  fs.rmSync(outdir, { recursive: true });
}
