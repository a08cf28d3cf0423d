import { Page } from "../kit";

export function Hosts() {
  return <Page title="Hosts" />;
}
