import type { Stage } from "../../api";

/**
 * The phases that the dashboard shows. `stage` matches the stages of a running migration (see migrate/progress.go), and
 * `timed` lists the measurements of a finished one.
 */
export const phases = [
  { title: "Check", stage: /^(running preflight|checking|fetching)/, timed: ["preflight", "hello"] },
  { title: "Files", stage: /^(copying the layer|copying snapshots|preparing)/, timed: ["copy", "prepare"] },
  { title: "Memory", stage: /^copying the (memory|rest)/, timed: ["memory", "catch-up"] },
  { title: "Downtime", stage: /^(frozen|stopping|starting|committing)/, timed: [] },
  { title: "Finish", stage: /^running on/, timed: ["post-copy", "clean-up"] },
];

/** Its time is the downtime that the agent has measured. */
export const downtimePhase = 3;

/** Returns the index of the last phase that has begun. */
export const phaseOf = (stages: Stage[]) =>
  Math.max(0, ...stages.map(({ name }) => phases.findIndex(({ stage }) => stage.test(name))));
