// Turns the table of settings into the sections of a form, and the form's values into a request.
import type { Setting, SettingText } from "../../api";
import { shortDuration } from "../../format";

/** The text of each field, by key. A list has one entry in each line. */
export type Values = Record<string, string>;

export interface Section {
  title: string;
  settings: Setting[];
}

/** The sections in their order, each with its groups of the table. Any other group becomes a section at the end. */
const layout: Record<string, string[]> = {
  "Names and labels": [],
  Network: [],
  Firewall: ["Firewall and source filter"],
  "Volumes and features": ["Mounts and devices"],
  "Memory and CPU": [],
  Disk: [],
  "Start and sleep": ["Starting"],
  "Migration and failover": [],
  Placement: [],
  "Usage warnings": [],
  Application: [],
};

/** The command line lists these settings together, as the common ones. */
const common: Record<string, string> = {
  ram: "Memory and CPU",
  cpus: "Memory and CPU",
  disk: "Disk",
  publish: "Network",
  volume: "Volumes and features",
  ha: "Migration and failover",
};

const sectionOf = ({ key, group }: Setting) =>
  common[key] ?? Object.keys(layout).find((title) => layout[title].includes(group)) ?? group;

/** Groups settings, and leaves out those that only edit the list of another setting. */
export function sectionsOf(table: Setting[]): Section[] {
  const shown = table.filter((s) => !s.edit && s.key !== "template");
  return [...new Set([...Object.keys(layout), ...shown.map(sectionOf)])]
    .map((title) => ({ title, settings: shown.filter((s) => sectionOf(s) === title) }))
    .filter(({ settings }) => settings.length > 0);
}

/** Spaces around an entry of these lists belong to it. */
const verbatim = ["env", "entrypoint", "command"];

export function linesOf(text: string, key = ""): string[] {
  const lines = text.split("\n").filter((line) => line.trim());
  return verbatim.includes(key) ? lines : lines.map((line) => line.trim());
}

/** Reports whether lines can hold the entries of a list without loss. */
export const fitsLines = (words: string[]) => words.every((word) => word.trim() && !word.includes("\n"));

/** Returns the values of a container, or without `texts` those of a new one. A setting without a value is empty. */
export function valuesOf(table: Setting[], texts?: SettingText[]): Values {
  const entries = table.map(({ key, kind, unset, default: usual }) => {
    const text = texts ? texts.find((t) => t.key === key)?.words?.join("\n") : usual;
    if (!text || (text === unset && key !== "ip")) return [key, ""]; // without addresses, ip says none
    return [key, kind === "duration" ? shortDuration(text) : text];
  });
  return Object.fromEntries(entries);
}

/**
 * Returns the fields of a request that turn the values `before` into `now`. It has only what has changed, so that a
 * change that someone else makes meanwhile stays. A new container has no `texts`.
 */
export function requestOf(table: Setting[], before: Values, now: Values, texts?: SettingText[]) {
  const request: Record<string, string | string[]> = {};
  const append = (key: string, words: string[]) => (request[key] = [...(request[key] ?? []), ...words]);
  for (const { key, list, unset } of table) {
    if (!list) {
      if (now[key].trim() !== before[key].trim()) request[key] = now[key].trim() || (unset ?? "");
      continue;
    }
    const [had, wanted] = [linesOf(before[key], key), linesOf(now[key], key)];
    if (had.join("\n") === wanted.join("\n")) continue;
    const { words, remove } = texts?.find((t) => t.key === key) ?? {};
    if (!remove) {
      append(key, wanted);
      continue;
    }
    remove.forEach((removal, i) => wanted.includes(words![i]) || append(removal.key, [removal.word]));
    const added = wanted.filter((word) => !words!.includes(word));
    if (added.length > 0) append(key, added);
  }
  return request;
}
