"""An Ansible connection plugin. The package installs it as /usr/share/ansible/plugins/connection/vzcluster.py."""

import subprocess

from ansible.errors import AnsibleConnectionFailure, AnsibleError
from ansible.plugins.connection import ConnectionBase

DOCUMENTATION = """
name: vzcluster
short_description: Run tasks in vzcluster containers
description: Runs tasks with the C(vzcluster) command, so a container needs neither sshd nor a reachable address.
author: The vzcluster authors
extends_documentation_fragment: [connection_pipelining]
options:
  remote_addr:
    description: The container, as NAME, PROJECT/NAME or ID.
    vars: [{name: inventory_hostname}, {name: ansible_host}]
  remote_user:
    description: The user in the container. The default is root.
    vars: [{name: ansible_user}]
    keyword: [{name: remote_user}]
    cli: [{name: user}]
"""


class Connection(ConnectionBase):
    transport = "vzcluster"
    has_pipelining = True

    def _exec(self, *command, stdout=subprocess.PIPE, **stdin):
        user, container = self.get_option("remote_user") or "root", str(self.get_option("remote_addr"))
        args = ["vzcluster", "exec", "--no-tty", "--user", user, container, "--", *command]
        return subprocess.run(args, stdout=stdout, stderr=subprocess.PIPE, **stdin)

    def _require(self, error, *command, **streams):
        result = self._exec(*command, **streams)
        if result.returncode != 0:
            raise error(result.stderr.decode(errors="replace").strip())

    def _connect(self):
        self._require(AnsibleConnectionFailure, "/bin/sh", "-c", ":", input=b"")
        self._connected = True

    def exec_command(self, cmd, in_data=None, sudoable=True):
        super().exec_command(cmd, in_data, sudoable)
        result = self._exec("/bin/sh", "-c", cmd, input=in_data or b"")
        return result.returncode, result.stdout, result.stderr

    # Ansible needs files that belong to the remote user, and the targets of symbolic links. `vzcluster cp` would
    # create files for root and copy the links.
    def put_file(self, in_path, out_path):
        super().put_file(in_path, out_path)
        with open(in_path, "rb") as source:
            self._require(AnsibleError, "/bin/sh", "-c", 'cat >"$0"', out_path, stdin=source)

    def fetch_file(self, in_path, out_path):
        super().fetch_file(in_path, out_path)
        with open(out_path, "wb") as copy:
            self._require(AnsibleError, "cat", "--", in_path, input=b"", stdout=copy)

    def close(self):
        self._connected = False
