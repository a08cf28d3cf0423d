import { useAccess, useQuery, type BackupTarget } from "../api";
import { Loaded, Page } from "../kit";
import { BackupList, BackUpButton, NoTarget } from "./backups/List";
import { RunningJobs } from "./backups/Progress";
import { Schedules } from "./backups/Schedules";
import { Targets } from "./backups/Targets";

export function Backups() {
  const { cluster } = useAccess();
  const query = useQuery<BackupTarget[]>("/v1/backup-targets");
  return (
    <Page
      title="Backups"
      description="Encrypted copies of containers, stored outside the cluster."
      actions={!!query.data?.length && <BackUpButton targets={query.data} />}
    >
      <Loaded query={query}>
        {(targets) =>
          targets.length === 0 ? (
            <NoTarget />
          ) : (
            <>
              <RunningJobs />
              {cluster && <Targets targets={targets} />}
              <Schedules targets={targets} />
              <BackupList targets={targets} />
            </>
          )
        }
      </Loaded>
    </Page>
  );
}
