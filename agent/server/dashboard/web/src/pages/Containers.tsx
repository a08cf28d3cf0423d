import { Page } from "../kit";

export function Containers() {
  return <Page title="Containers" />;
}
