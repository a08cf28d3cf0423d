import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";

interface PageProps {
  title: string;
  /** The list that this page belongs to. */
  parent?: { title: string; href: string };
  /** Appears next to the title, such as a state. */
  badge?: ComponentChildren;
  description?: ComponentChildren;
  actions?: ComponentChildren;
  children?: ComponentChildren;
}

/** The frame of every page. It also sets the title of the browser's tab. */
export function Page({ title, parent, badge, description, actions, children }: PageProps) {
  useEffect(() => void (document.title = `${title} · vzcluster`), [title]);
  return (
    <div class="page">
      <header class="page-header">
        <div class="page-heading">
          <div class="page-title">
            {parent && <a href={parent.href}>{parent.title}</a>}
            <h1>{title}</h1>
            {badge}
          </div>
          {description && <p class="muted">{description}</p>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </header>
      {children}
    </div>
  );
}

interface PanelProps {
  title?: ComponentChildren;
  actions?: ComponentChildren;
  /** Removes the padding, for a table or a list. */
  flush?: boolean;
  children?: ComponentChildren;
}

export function Panel({ title, actions, flush, children }: PanelProps) {
  return (
    <section class="panel">
      {(title || actions) && (
        <header>
          {title && <h2>{title}</h2>}
          {actions && <div class="row">{actions}</div>}
        </header>
      )}
      <div class={flush ? undefined : "panel-body stack"}>{children}</div>
    </section>
  );
}

/** Links to the parts of a page. */
export function Tabs({ label, tabs }: { label: string; tabs: { title: string; href: string; current: boolean }[] }) {
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map(({ title, href, current }) => (
        <a key={href} href={href} aria-current={current ? "page" : undefined}>
          {title}
        </a>
      ))}
    </nav>
  );
}
