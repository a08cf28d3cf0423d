import { Page } from "../kit";

export function Projects() {
  return <Page title="Projects" />;
}
