"""Publishes posts through XML-RPC, and reads them as a visitor."""

import json
import xmlrpc.client

from catalog import HTTP, expect, payload


class Client(HTTP):
    def request(self, n):
        post = {"post_title": str(n), "post_content": payload(n), "post_status": "publish"}
        call = xmlrpc.client.dumps((1, "admin", "catalog", post), "wp.newPost")
        (post_id,), _ = xmlrpc.client.loads(self.fetch("/xmlrpc.php", "POST", call))
        shown = json.loads(self.fetch(f"/?rest_route=/wp/v2/posts/{post_id}"))
        expect(shown["content"]["rendered"], f"<p>{payload(n)}</p>\n")

    def stored(self):
        newest = json.loads(self.fetch("/?rest_route=/wp/v2/posts&orderby=id&per_page=1"))[0]["title"]["rendered"]
        return int(newest) if newest.isdigit() else 0  # a new blog has a sample post
