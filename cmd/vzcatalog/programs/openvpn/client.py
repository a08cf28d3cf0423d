"""Downloads files over one TCP connection through the tunnel."""

import subprocess

from catalog import Files


class Client(Files):
    def __init__(self, address):
        command = ["openvpn", "--config", "client.conf", "--connect-retry-max", "1"]
        self.openvpn = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
        connected = any("Initialization Sequence Completed" in line for line in self.openvpn.stdout)
        assert connected, "OpenVPN has exited"
        super().__init__("10.8.0.1")

    def close(self):
        self.disconnect()
        self.openvpn.terminate()
        self.openvpn.wait()
