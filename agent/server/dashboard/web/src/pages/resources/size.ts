/** Reads a size such as "512M" or "1.5 GiB" as bytes. The empty string is 0, which means no limit. */
export function parseSize(label: string, text: string): number {
  if (/^0?$/.test(text.trim())) return 0;
  const [, number, unit] = /^(\d*\.?\d+) *(?:([KMGT])(?:i?B)?)?$/i.exec(text.trim()) ?? [];
  const size = Math.ceil(Number(number) * 1024 ** (unit ? "KMGT".indexOf(unit.toUpperCase()) + 1 : 0));
  // A small number without a unit is more likely a mistake than a number of bytes.
  if (!Number.isSafeInteger(size) || size < (unit ? 1 : 2 ** 20)) {
    throw new Error(`${label}: "${text}" is not a size; use a number with a unit, such as 512M or 20G`);
  }
  return size;
}
