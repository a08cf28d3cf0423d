import { ScrollText } from "lucide-preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { path, useQuery, type Container } from "../../api";
import { Empty, Loaded, Panel } from "../../kit";

/** Escape sequences, and control characters other than tab and newline. */
const controls = /\x1b\[[0-?]*[ -/]*[@-~]|\x1b[\]P][^\x07\x1b\n]*(\x07|\x1b\\)|[\x00-\x08\x0b-\x1f\x7f]/g;
const maxLength = 256 << 10;

export function BootLog({ container }: { container: Container }) {
  const log = useQuery<string>(path`/v1/containers/${container.id}/logs`, { every: 3000, timerOnly: true });
  const empty = (
    <Empty icon={ScrollText} title="The boot log is empty">
      It shows what the container's init process writes to the console.
    </Empty>
  );
  return (
    <Panel title="Boot log" flush>
      <Loaded query={log}>{(text) => (text.trim() ? <Log text={text} /> : empty)}</Loaded>
    </Panel>
  );
}

/** Follows the end of the text, unless the user has scrolled up. */
function Log({ text }: { text: string }) {
  const element = useRef<HTMLPreElement>(null);
  const following = useRef(true);
  useLayoutEffect(() => {
    if (following.current) element.current!.scrollTop = element.current!.scrollHeight;
  }, [text]);
  const onScroll = () => {
    const { scrollTop, scrollHeight, clientHeight } = element.current!;
    following.current = scrollHeight - scrollTop - clientHeight < 20;
  };
  return (
    <pre ref={element} class="log" role="group" aria-label="Boot log" tabIndex={0} onScroll={onScroll}>
      {text.length > maxLength && "[Earlier output is left out. 'vzcluster logs' shows it.]\n"}
      {text.slice(-maxLength).replace(controls, "")}
    </pre>
  );
}
