import { LogOut, Menu, Monitor, Moon, Sun, X } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import { useAccess, useStatus } from "../api";
import { request } from "../api/request";
import { connection } from "../api/stream";
import { clearToken } from "../api/token";
import { Button, Segmented, State } from "../kit";
import { useHasBackups } from "../pages/backups/List";
import { href, useRoute } from "../router";
import { useStore } from "../store";
import { Logo } from "./Logo";
import { sections } from "./sections";
import { theme, type Theme } from "./theme";

const themes = [
  { value: "light", label: <Sun role="img" aria-label="Light" aria-hidden={false} /> },
  { value: "dark", label: <Moon role="img" aria-label="Dark" aria-hidden={false} /> },
  { value: "system", label: <Monitor role="img" aria-label="System" aria-hidden={false} /> },
] as const;

const connectionTones = { live: "good", connecting: "neutral", disconnected: "bad" } as const;

async function logOut() {
  try {
    await request("DELETE", "/v1/sessions/current");
    clearToken();
  } catch {
    clearToken("You are logged out in this browser. The cluster did not confirm that the session has ended.");
  }
}

export function Sidebar() {
  const access = useAccess();
  const route = useRoute();
  const stream = useStore(connection);
  const { data, error, overdue } = useStatus();
  const state = error?.code === "unreachable" ? "disconnected" : overdue && stream === "live" ? "connecting" : stream;
  const version = data?.version;
  const [open, setOpen] = useState(false); // on a phone
  useEffect(() => setOpen(false), [route]);
  const hasBackups = useHasBackups();
  const allowed = sections.filter(({ path, needs }) => (needs ? access[needs] : path !== "backups" || hasBackups));
  const Toggle = open ? X : Menu;
  return (
    <header class={open ? "sidebar open" : "sidebar"}>
      <div class="sidebar-top">
        <a href={href()}>
          <Logo />
        </a>
        <button
          type="button"
          class="button quiet icon-only"
          aria-label="Menu"
          aria-expanded={open}
          onClick={() => setOpen(!open)}
        >
          <Toggle aria-hidden />
        </button>
      </div>
      <nav aria-label="Main" onClick={() => setOpen(false)}>
        {allowed.map(({ path, title, icon: Icon, group }, index) => (
          <>
            {group !== allowed[index - 1]?.group && <span class="nav-group">{group}</span>}
            <a href={href(path)} aria-current={path === (route.segments[0] ?? "") ? "page" : undefined}>
              <Icon aria-hidden />
              {title}
            </a>
          </>
        ))}
      </nav>
      <div class="sidebar-bottom">
        <div class="row spread">
          <State state={state} tone={connectionTones[state]} />
          <Segmented<Theme> label="Theme" options={themes} value={useStore(theme)} onChange={(t) => theme.set(t)} />
        </div>
        <div class="row spread account">
          <div class="grow">
            <strong>{access.user}</strong>
            <small>{access.project ? `${access.role} in ${access.project}` : access.role}</small>
          </div>
          <Button kind="quiet" icon={LogOut} label="Log out" onClick={logOut} />
        </div>
        <small class="row spread">
          <span class="grow truncate">{version}</span>
          <a href="/licenses.txt">Licenses</a>
        </small>
      </div>
    </header>
  );
}
