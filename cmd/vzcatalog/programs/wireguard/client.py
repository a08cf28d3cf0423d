"""Downloads files over one TCP connection through the tunnel."""

import subprocess

from catalog import Files


class Client(Files):
    def __init__(self, address):
        subprocess.run(["ip", "link", "delete", "wg1"], capture_output=True)  # left by a client that was aborted
        subprocess.run(["wg-quick", "up", "./wg1.conf"], check=True, capture_output=True)
        super().__init__("10.9.0.1")

    def close(self):
        self.disconnect()
        subprocess.run(["wg-quick", "down", "./wg1.conf"], check=True, capture_output=True)
