import { Store } from "../store";

export type Theme = "system" | "light" | "dark";

const key = "vzcluster.theme";
const systemDark = matchMedia("(prefers-color-scheme: dark)");

/** The user's choice. */
export const theme = new Store((localStorage.getItem(key) ?? "system") as Theme);

/** Whether the page is dark now. A canvas needs this, because it does not follow the style sheets. */
export const dark = new Store(false);

function apply() {
  const isDark = theme.value === "system" ? systemDark.matches : theme.value === "dark";
  document.documentElement.dataset.theme = isDark ? "dark" : "light";
  dark.set(isDark);
}

theme.subscribe((value) => {
  localStorage.setItem(key, value);
  apply();
});
systemDark.addEventListener("change", apply);
apply();
