import { CircleAlert, CircleCheck, Inbox, Info, LoaderCircle, TriangleAlert, type LucideIcon } from "lucide-preact";
import type { ComponentChildren } from "preact";
import type { APIError, Query } from "../api";
import { Button } from "./Button";
import type { Tone } from "./Display";

const icons = { good: CircleCheck, warn: TriangleAlert, bad: CircleAlert, info: Info, neutral: Info };

export function ToneIcon({ tone }: { tone: Tone }) {
  const Icon = icons[tone];
  return <Icon class={`tone-icon ${tone}`} aria-hidden />;
}

/** A message in a colored box. */
export function Notice({ tone = "info", children }: { tone?: Tone; children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <ToneIcon tone={tone} />
      <div class="grow">{children}</div>
    </div>
  );
}

/** Shows an error with its hint. */
export function ErrorNotice({ error }: { error: unknown }) {
  const { message, hint } = error as APIError;
  return (
    <Notice tone="bad">
      <p class="lines">
        <strong>{message}</strong>
      </p>
      {hint && <p class="lines">{hint}</p>}
    </Notice>
  );
}

interface EmptyProps {
  title: string;
  icon?: LucideIcon;
  action?: ComponentChildren;
  children?: ComponentChildren;
}

/** Says that there is nothing to show, and how to change that. */
export function Empty({ title, icon: Icon = Inbox, action, children }: EmptyProps) {
  return (
    <div class="state">
      <Icon aria-hidden />
      <strong>{title}</strong>
      {children && <p>{children}</p>}
      {action}
    </div>
  );
}

export function Loading({ text = "Loading…" }: { text?: string }) {
  return (
    <div class="state loading" role="status">
      <LoaderCircle class="spin" aria-hidden />
      <p>{text}</p>
    </div>
  );
}

export function ErrorState({ error, retry }: { error: unknown; retry?: () => void }) {
  const { message, hint } = error as APIError;
  return (
    <div class="state bad" role="alert">
      <CircleAlert aria-hidden />
      <strong>{message}</strong>
      {hint && <p>{hint}</p>}
      {retry && <Button onClick={retry}>Try again</Button>}
    </div>
  );
}

/** Renders a query's data, or its loading or error state. After a failed refresh, it keeps the old data. */
export function Loaded<T>({ query, children }: { query: Query<T>; children: (data: T) => ComponentChildren }) {
  const { data, error, refresh } = query;
  if (data === undefined) return error ? <ErrorState error={error} retry={refresh} /> : <Loading />;
  const shellReportsIt = error?.code === "unreachable" || error?.code === "no_quorum";
  return (
    <>
      {error && !shellReportsIt && <Notice tone="warn">This may be out of date: {error.message}</Notice>}
      {children(data)}
    </>
  );
}
