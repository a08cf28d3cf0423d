import type { Container } from "../../api";
import { Notice, type Tone } from "../../kit";

/** Lists the volumes and host directories that an action leaves out, after the sentence `text`. */
export function MountsNotice({ container, text, tone = "warn" }: { container: Container; text: string; tone?: Tone }) {
  const mounts = describeMounts(container);
  if (mounts.length === 0) return null;
  return (
    <Notice tone={tone}>
      <strong>{text}</strong>
      {mounts.map((mount) => (
        <p class="lines">{mount}</p>
      ))}
    </Notice>
  );
}

export const describeMounts = ({ volume, bind }: Container) =>
  [...(volume ?? []), ...(bind ?? [])].map((mount) => `${mount.volume || mount.source} on ${mount.path}`);
