import { Lock, SearchX } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useEffect, useErrorBoundary, useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { useAccess, useQuery, useStatus, type Identity } from "../api";
import { AccessContext, accessOf } from "../api/access";
import { connection, followEvents } from "../api/stream";
import { token } from "../api/token";
import { closeDialogs, Dialogs, dismissToasts, Empty, ErrorState, expireFailures } from "../kit";
import { Loading, Notice, Page, Toasts } from "../kit";
import { href, useRoute } from "../router";
import { useStore } from "../store";
import { isProviderAnswer } from "../api/login";
import { Login } from "./Login";
import { sections } from "./sections";
import { Sidebar } from "./Sidebar";

addEventListener("hashchange", closeDialogs);
addEventListener("hashchange", expireFailures);
token.subscribe(closeDialogs);
token.subscribe(dismissToasts);

export function App() {
  const bearer = useStore(token);
  const { segments } = useRoute();
  return bearer && segments[0] !== "login" && !isProviderAnswer() ? <Session key={bearer} /> : <Login />;
}

function Session() {
  const { data, error, refresh } = useQuery<Identity>("/v1/whoami", { every: 60_000 });
  const access = useMemo(() => data && accessOf(data), [JSON.stringify(data)]);
  useEffect(followEvents, []);
  if (!access && !error)
    return (
      <main>
        <Loading />
      </main>
    );
  if (!access) {
    return (
      <main class="login">
        <ErrorState error={error} retry={refresh} />
        <a href={href("login")}>Log in as another user</a>
      </main>
    );
  }
  return (
    <AccessContext.Provider value={access}>
      <Shell />
      <Dialogs />
      <Toasts />
    </AccessContext.Provider>
  );
}

function Shell() {
  const main = useRef<HTMLElement>(null);
  const page = useRoute().segments.slice(0, 2).join("/");
  const shown = useRef(page);
  useLayoutEffect(() => {
    if (shown.current === page) return;
    shown.current = page;
    scrollTo(0, 0);
    main.current!.focus({ preventScroll: true });
  }, [page]);
  return (
    <div class="shell">
      <button type="button" class="button skip" onClick={() => main.current!.focus()}>
        Skip to content
      </button>
      <Sidebar />
      <main ref={main} tabIndex={-1}>
        <Banner />
        <Boundary key={page}>
          <CurrentPage />
        </Boundary>
      </main>
    </div>
  );
}

function CurrentPage() {
  const access = useAccess();
  const [first = ""] = useRoute().segments;
  const section = sections.find(({ path }) => path === first);
  if (!section) {
    return (
      <Page title="Not found">
        <Empty icon={SearchX} title="This page does not exist" action={<a href={href()}>Go to the overview</a>} />
      </Page>
    );
  }
  if (section.needs && !access[section.needs]) {
    return (
      <Page title={section.title}>
        <Empty icon={Lock} title="You do not have access to this page" />
      </Page>
    );
  }
  return <section.page />;
}

/** Keeps the menu usable if a page fails to render. */
function Boundary({ children }: { children: ComponentChildren }) {
  const [error, reset] = useErrorBoundary((error) => console.error(error));
  return error ? <ErrorState error={error} retry={reset} /> : <>{children}</>;
}

/** Says on every page when its data may be out of date. */
function Banner() {
  const { cluster } = useAccess();
  const state = useStore(connection);
  const { data: status, error, overdue } = useStatus();
  if (error ? error.code === "no_quorum" : status?.quorum === false) {
    return (
      <Notice tone="bad">
        <strong>This host has no quorum.</strong> This page shows the last known state, and changes are not possible.{" "}
        {cluster && (
          <>
            Run <code>vzcluster status</code> on a host to see why.
          </>
        )}
      </Notice>
    );
  }
  if (state === "disconnected" || error?.code === "unreachable") {
    return (
      <Notice tone="warn">
        <strong>Disconnected.</strong> This page may be out of date. The dashboard keeps trying to reconnect. If this
        host is down, open the dashboard of another host.
      </Notice>
    );
  }
  if (overdue) {
    return (
      <Notice tone="warn">
        <strong>This host is not answering.</strong> This page may be out of date. If the host is down, open the
        dashboard of another host.
      </Notice>
    );
  }
  return null;
}
