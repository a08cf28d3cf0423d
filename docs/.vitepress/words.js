// The vocabulary of the site's search. The forms of a word, such as plurals, need no entries.

/** Words that say nothing about the subject of a question. */
export const stopWords = new Set(
  `a about an and another any are as at be between by can could did do does doesn don for from get has have how i if in
  into is isn it its make me more my need not of on or our should so that the their them there this to use using via
  vzcluster want was way we what when where which why will with won would you your`.split(/\s+/),
);

/** Words that fit almost every task, and therefore count less. */
export const vagueWords = "add allow change check cluster configure container enable give manage new see set show";

/** Terms that people write as one word or as two. */
export const compounds = [
  "auto start", "back up", "e mail", "fail over", "file system", "getting started", "host name", "log in", "log out",
  "name server", "pass through", "quick start", "read only", "roll back", "set up", "shut down", "sign in", "sign on",
  "time zone", "two factor", "web ui",
];

/** For a word of the pages, the words that people type for it. */
export const synonyms = {
  // Actions
  add: "attach create new",
  change: "decrease edit increase modify raise reduce set update",
  clone: "copy duplicate",
  copy: "download scp transfer upload",
  create: "deploy launch new provision",
  destroy: "delete erase remove",
  drain: "empty evacuate",
  import: "convert",
  install: "download setup",
  list: "ls show view",
  maintain: "maintenance patch reboot",
  migrate: "move relocate transfer vmotion",
  monitor: "check watch",
  rebalance: "balancing distribute",
  reinstall: "factory rebuild wipe",
  remove: "decommission delete leave",
  reset: "change forgot forgotten lost recover",
  restore: "recover revert rollback undelete undo",
  run: "execute",
  set: "assign change configure",
  "size larger": "bigger enlarge expand extend grow increase resize shrink",
  sleep: "serverless zero",
  stop: "halt kill poweroff shutdown",
  shell: "attach bash enter terminal",
  suspend: "freeze hibernate pause",
  uninstall: "purge",
  upgrade: "update",

  // Containers and hosts
  "highly available": "high ha",
  boot: "autostart onboot startup",
  container: "ct guest instance lxc vm vps",
  configuration: "conf config",
  cpu: "core processor vcpu",
  device: "gpu passthrough usb",
  directory: "folder",
  disk: "drive rootfs space storage",
  exit: "crash",
  host: "hypervisor machine node server",
  label: "tag",
  limit: "cap increase restrict throttle",
  "memory ram": "memory oom ram",
  mount: "bind share",
  requirement: "hardware minimum prerequisite",
  schedule: "automatic cron daily nightly periodic",
  template: "distribution distro image iso os",
  unprivileged: "privileged rootless",
  usage: "consumption statistics stats utilization",
  "availability standby": "ha redundancy replica replication",
  "lost failure": "broken crashed dead died down",
  volume: "persistent",
  "loss recover": "disaster recovery",
  quorum: "brain majority",
  "symptom troubleshooting": "cannot debug error problem unreachable",

  // Networks
  address: "ip",
  "deny firewall": "block close iptables whitelist",
  "dns nameserver resolve": "dns domain nameserver resolv resolver",
  interface: "adapter card nic",
  ip: "address ipv4",
  lan: "bridge bridged",
  nat: "masquerade",
  outside: "external internet outbound public",
  publish: "dnat expose forward map open redirect",
  rate: "bandwidth speed",
  static: "fixed manual permanent",

  // Users and tools
  bill: "accounting charge invoice",
  certificate: "https letsencrypt ssl tls",
  dashboard: "browser gui panel ui web webui",
  "identity provider": "keycloak ldap oauth oidc saml signon sso",
  client: "cli desktop laptop remote workstation",
  login: "authentication signin",
  mail: "email smtp",
  notification: "alarm alert notify",
  password: "passwd",
  project: "multitenancy namespace tenant",
  prometheus: "grafana",
  role: "permission privilege rbac",
  token: "key",
  "totp twofactor": "2fa authenticator mfa otp twofactor",
  tutorial: "beginner example gettingstarted quickstart",
  user: "account",
  viewer: "readonly",
};
