import { Page } from "../kit";

export function Plans() {
  return <Page title="Plans" />;
}
