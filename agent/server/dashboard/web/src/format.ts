// Formatters for values from the API. They return "–" for a value that is absent.

export const none = "–";

/** Rounds to about three significant digits. */
const short = (n: number) => String(Number(n.toFixed(n >= 100 ? 0 : n >= 10 ? 1 : 2)));

/** Formats bytes in binary units: "1.5 GiB". */
export function bytes(n?: number | null): string {
  if (n == null) return none;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  for (; Math.abs(n) >= 1024 && unit < units.length - 1; unit++) n /= 1024;
  return `${short(n)} ${units[unit]}`;
}

/** Formats a part of a size: "3 / 8 GiB", "512 MiB / 8 GiB". */
export function bytesOf(part: number, whole: number): string {
  const [number, unit] = bytes(part).split(" ");
  return `${part === 0 || bytes(whole).endsWith(" " + unit) ? number : bytes(part)} / ${bytes(whole)}`;
}

/** Formats bytes per second. */
export const rate = (n?: number | null) => (n == null ? none : bytes(n) + "/s");

/** Formats bytes exactly, as a request or a form takes them: "512M". */
export function sizeInput(n?: number): string {
  if (!n) return "";
  let unit = 0;
  for (; n % 1024 === 0 && unit < 4; unit++) n /= 1024;
  return n + ["", "K", "M", "G", "T"][unit];
}

/** Formats millicores as a number of cores, without a unit. */
export const cores = (milli?: number | null) => (milli == null ? none : short(milli / 1000));

/** Formats a fraction: 0.5 is "50%". */
export const percent = (fraction: number) => (Number.isFinite(fraction) ? `${Math.round(fraction * 100)}%` : none);

/** Formats milliseconds: "84 ms", "2.5 s", "3 min". */
export function duration(ms?: number | null): string {
  if (ms == null) return none;
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 60_000) return `${Number((ms / 1000).toFixed(ms < 10_000 ? 1 : 0))} s`;
  if (ms < 3_600_000) return `${Math.round(ms / 60_000)} min`;
  if (ms < 172_800_000) return `${Math.round(ms / 3_600_000)} h`;
  return `${Math.round(ms / 86_400_000)} days`;
}

/** Removes the zeros from a duration of the API: "1h0m0s" is "1h". */
export const shortDuration = (text: string) => text.replace(/(?<=[hm])0s$/, "").replace(/(?<=h)0m$/, "");

/** Formats a time relative to now: "5 min ago", "in 3 days". */
export function ago(time?: string): string {
  if (!time) return none;
  const ms = Date.now() - Date.parse(time);
  if (Math.abs(ms) < 10_000) return "just now";
  return ms > 0 ? `${duration(ms)} ago` : `in ${duration(-ms)}`;
}

const dateFormat = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });

/** Formats a time in the browser's time zone. */
export const dateTime = (time?: string) => (time ? dateFormat.format(new Date(time)) : none);

/** Formats a count with its noun: "1 host", "2 hosts". */
export const count = (n: number, noun: string, plural = noun + "s") =>
  `${n.toLocaleString("en")} ${n === 1 ? noun : plural}`;

/** Capitalizes the first letter. */
export const sentence = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
