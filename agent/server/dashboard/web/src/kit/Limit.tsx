import { useState } from "preact/hooks";
import { Button } from "./Button";

/** Returns the first rows of a long list, and the footer that shows more of them. */
export function useLimit<T>(rows: T[], first = 25) {
  const [limit, setLimit] = useState(first);
  const footer = rows.length > limit && (
    <div class="panel-footer row spread">
      <span class="muted">
        {limit} of {rows.length.toLocaleString("en")}
      </span>
      <Button small onClick={() => setLimit(limit * 4)}>
        Show more
      </Button>
    </div>
  );
  return [rows.slice(0, limit), footer] as const;
}
