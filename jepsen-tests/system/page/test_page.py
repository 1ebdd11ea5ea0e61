"""The page at `/`, in Chromium. `--logs DIR` keeps pictures of it."""

import base64
import functools
import http.client
import json
import random
import re
import time
import urllib.parse

import pytest
from kv_client.rpc import cbor
from playwright.sync_api import Locator, Route, expect, sync_playwright
from playwright.sync_api import Page as Tab
from rig import PATIENCE, Cluster, eventually, scaled, tools

KEYS = 100_000
FLOWS = 100_000
PATIENCE_MS = scaled(30) * 1000
SIZES = {"wide": (1280, 860), "narrow": (390, 844)}
STRANGE = {
    b"<script>document.title='bad'</script>": b"<img src=x onerror=\"document.title='bad'\">",
    b"a 'quoted' \"key\"": b"line 1\nline 2\r\n\ttab",
    b"new\nline": b"\x00\xff\xfe\\x41",
    b"\xff\x00": b"binary key",
    b"..": b"two dots",
    b"large": b"x" * 100_000,
}


def see_at_once(place: Locator, text: str) -> None:
    """Waits for a text where the time is measured. `expect` looks ever more rarely, up to once a second."""
    eventually(text, lambda: place.all_inner_texts() == [text], pause_max=0.02)


def encode(data):
    return base64.b64encode(data).decode()


def button(page: Tab, name: str) -> Locator:
    return page.get_by_role("button", name=name, exact=True)


def log_in(page: Tab, user: str, password: str) -> None:
    page.get_by_label("User").fill(user)
    page.get_by_label("Password or token").fill(password)
    button(page, "Log in").click()


def upload(page: Tab, name: str, content: bytes) -> None:
    with page.expect_file_chooser() as chooser:
        button(page, "Upload").click()
    chooser.value.set_files({"name": name, "mimeType": "application/octet-stream", "buffer": content})


def download(page: Tab, label: str = "Download") -> tuple[str, bytes]:
    """Returns the name and the content of the file that a button saves."""
    with page.expect_download() as saved:
        button(page, label).click()
    return saved.value.suggested_filename, saved.value.path().read_bytes()


class Port:
    """HTTP port of a node, without a browser."""

    def __init__(self, port):
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
        self.url = f"http://127.0.0.1:{port}/"
        self.headers = {}

    def ask(self, method, path, body):
        # The node may have closed a connection that was idle while the browser worked.
        self.connection.close()
        self.connection.request(method, path, None if body is None else json.dumps(body), self.headers)
        answer = self.connection.getresponse()
        text = answer.read()
        assert answer.status == 200, text
        return json.loads(text)

    def post(self, path, body):
        return self.ask("POST", path, body)

    def put(self, pairs):
        puts = [{"request_put": {"key": encode(key), "value": encode(value)}} for key, value in pairs]
        assert self.post("/v3/kv/txn", {"success": puts})["succeeded"]

    def start(self, id, kind="order/1"):
        """Starts a flow, which no worker serves."""
        self.ask("PUT", f"/flows/{urllib.parse.quote(id, safe='')}?kind={kind}", None)

    def stick(self, id, step, reason):
        """Writes what a worker writes for a flow that is stuck: its outcome, and a step in doubt after another one."""
        now = int(time.time() * 1000)
        flow, names = cbor.read(self.get(f"flows/active/{id}".encode())), ["reserve", step]
        ended = cbor.write({"flow": flow, "ended_ms": now, "end": {"Stuck": {"step": step, "reason": reason}}})
        pairs = [(f"flows/{group}/{id}", ended) for group in ("stuck", "ended")]
        for began, name in enumerate(names):
            in_doubt = name == step
            record = {"began": began, "began_ms": now - 90_000, "seen": list(range(began)), "changes": []}
            record |= {"has_effect": True, "failures": 17 * in_doubt, "trouble": reason if in_doubt else None}
            record |= {"end": None if in_doubt else {"ended_ms": now - 88_800, "result": {"Ok": cbor.write(None)}}}
            record |= {"undone_ms": None, "undo_failures": 0}
            pairs.append((f"flows/steps/{id}/{name}", cbor.write(record)))
        self.put((key.encode(), value) for key, value in pairs)
        self.post("/v3/kv/deleterange", {"key": encode(f"flows/active/{id}".encode())})
        self.post("/v3/kv/deleterange", {"key": encode(f"flows/waiting/{id}".encode())})

    def add_user(self, name: str, *permissions: tuple[str, bytes, bytes]) -> None:
        """Adds a user whose password is its name, with a role of the same name."""
        self.post("/v3/auth/user/add", {"name": name, "password": name})
        if name != "root":
            self.post("/v3/auth/role/add", {"name": name})
        self.post("/v3/auth/user/grant", {"user": name, "role": name})
        for permission in permissions:
            self.grant(name, *permission)

    def grant(self, role: str, access: str, key: bytes, end: bytes) -> None:
        permission = {"permType": access, "key": encode(key), "range_end": encode(end)}
        self.post("/v3/auth/role/grant", {"name": role, "perm": permission})

    def require_users(self) -> None:
        """Turns authentication on, and continues as root."""
        self.add_user("root")
        self.post("/v3/auth/enable", {})
        self.act_as("root")

    def act_as(self, name: str) -> None:
        self.headers = {"Authorization": self.post("/v3/auth/authenticate", {"name": name, "password": name})["token"]}

    def get(self, key):
        kvs = self.post("/v3/kv/range", {"key": encode(key)}).get("kvs", [])
        return base64.b64decode(kvs[0].get("value", "")) if kvs else None


@pytest.fixture(scope="module")
def playwright():
    expect.set_options(timeout=PATIENCE_MS)
    with sync_playwright() as started:
        yield started


class TestPage:
    @pytest.fixture(autouse=True)
    def set_up(self, rig, playwright):
        self.rig = rig
        self.reports = []
        self.browser = playwright.chromium.launch(executable_path=tools.chromium(), args=["--no-sandbox"])
        yield
        self.browser.close()
        # What a browser says by itself about an answer with an error is no fault of the page.
        assert [it for it in self.reports if "Failed to load resource" not in it] == []

    @functools.cached_property
    def cluster(self):
        return Cluster(self.rig).up()

    @functools.cached_property
    def port(self):
        """Port of the first of three nodes, which have many keys and the strange ones."""
        port = self.connect(self.cluster)
        names = [b"user/%06d" % number for number in range(KEYS)]
        for first in range(0, KEYS, 128):
            port.put((name, b'{"plan": "free"}') for name in names[first : first + 128])
        port.put(STRANGE.items())
        return port

    def connect(self, cluster):
        port = Port(cluster.http_port(1))
        self.rig.cleanup.callback(port.connection.close)
        return port

    def open(self, view="", size="wide", scheme="light", url=None):
        """Opens a view in a new tab, which must not report anything, and must not ask any other host."""
        width, height = SIZES[size]
        context = self.browser.new_context(viewport={"width": width, "height": height}, color_scheme=scheme)
        page = context.new_page()
        page.set_default_timeout(PATIENCE_MS)
        url = url or self.port.url
        reports = self.reports
        page.on("pageerror", lambda error: reports.append(str(error)))
        page.on("console", lambda message: reports.append(message.text))
        page.on("request", lambda request: request.url.startswith((url, "data:", f"blob:{url}")) or reports.append(request.url))
        page.goto(f"{url}#/{view}")
        return page

    def picture(self, page, name):
        page.screenshot(path=self.rig.folder / f"{name}.png")

    def assert_fits(self, page):
        assert page.evaluate("document.documentElement.scrollWidth - innerWidth") <= 0

    def test_members_and_load(self):
        for size in SIZES:
            for scheme in "light", "dark":
                page = self.open("cluster", size, scheme)
                expect(page.locator("h1")).to_have_text("All 3 members answer.")
                expect(page.locator("tbody tr")).to_have_count(3)
                expect(page.locator(".role.leader")).to_have_count(1)
                expect(page.locator("svg .line").first).to_have_attribute("d", re.compile("M.+L"))
                self.assert_fits(page)
                self.picture(page, f"cluster-{size}-{scheme}")

    def test_the_load_view_and_the_commands_show_the_busiest_prefix_as_text(self) -> None:
        port = self.connect(self.cluster)
        for number in range(20):
            port.put([(b"<img src=x>\x1b/%d" % number, b"v")])
        shown = '"<img src=x>\\u001b/"'
        self.cluster.kv("top", says=shown)
        self.cluster.kv("slow", says="round trip")
        for size in SIZES:
            page = self.open("load", size, url=port.url)
            times, clients, prefixes = (page.locator("main section").nth(place) for place in range(3))
            expect(times.locator("tbody tr")).to_have_count(3)
            expect(clients.locator("tbody th").first).to_contain_text("127.0.0.1")
            expect(prefixes.locator("tbody th").first).to_have_text(shown)
            assert page.locator("main img").count() == 0
            self.assert_fits(page)
            self.picture(page, f"load-{size}")

    def test_strange_keys_are_text(self):
        page = self.open("keys")
        # The folder of the users, and that of the key with a slash.
        expect(page.locator(".list .folder")).to_have_count(2)
        expect(page.locator(".list a")).to_have_count(len(STRANGE) + 1)
        for text in ["<script>document.title='bad'</", "new\\nline", "\\x00\\xff\\xfe\\x41", "a 'quoted' \"key\""]:
            expect(page.locator(".list").get_by_text(text, exact=True).first).to_be_visible()
        assert page.locator(".list img, .list script").count() == 0
        assert page.title() != "bad"
        for size in SIZES:
            for scheme in "light", "dark":
                page = self.open("keys?key=a%20%27quoted%27%20%22key%22", size, scheme)
                expect(page.locator("textarea")).to_have_value("line 1\nline 2\\x0d\n\ttab")
                self.assert_fits(page)
                self.picture(page, f"keys-{size}-{scheme}")

    def test_every_value_survives_an_edit(self):
        for key, value in STRANGE.items():
            page = self.open("keys?key=" + "".join(f"%{byte:02x}" for byte in key))
            field = page.locator("textarea")
            expect(field).to_be_visible()
            field.press("Control+End")
            field.press("!")
            field.press("Control+Enter")
            expect(page.locator(".outcome")).to_contain_text("Committed at revision")
            assert self.port.get(key) == value + b"!"
            page.locator(".version summary").nth(1).click()
            page.get_by_role("button", name="Edit this version").click()
            page.get_by_role("button", name="Save").click()
            expect(page.locator(".version")).to_have_count(3)
            assert self.port.get(key) == value

    def test_versions_of_a_restored_cluster_are_compared(self) -> None:
        cluster = Cluster(self.rig, 1).up()
        cluster.kv("snapshot", "save", "backup")
        cluster.wipe()
        identity = ["--id=1", f"--members=1={cluster.addresses[1]}", f"--data={cluster.data(1)}"]
        self.rig.run(self.rig.kv_server, "restore", "backup", *identity)
        port = self.connect(cluster.up())
        lines = [f"line {number}" for number in range(20)]
        for text in (lines, [*lines[:8], "<b>new</b>", *lines[9:12], *lines[13:]]):
            port.put([(b"app", "\n".join(text).encode())])

        for size in SIZES:
            page = self.open("keys?key=app", size, url=port.url)
            newest = page.locator(".version summary").first
            expect(newest.locator(".rev")).to_have_text(re.compile(r"^\d{13}$"))
            assert newest.locator(".rev").evaluate("it => it.scrollWidth <= it.clientWidth")
            newest.click()
            button(page, "Show what it changed").click()
            expect(page.locator("del")).to_have_text(["- line 8", "- line 12"])
            expect(page.locator("ins")).to_have_text(["+ <b>new</b>"])
            page.locator(".difference").scroll_into_view_if_needed()
            self.picture(page, f"difference-{size}")

    def test_many_keys(self):
        page = self.open("keys")
        expect(page.locator(".found p")).to_have_text(f"{KEYS + len(STRANGE):,} keys")
        begun = time.monotonic()
        page.keyboard.press("/")
        page.keyboard.type("user/0999")
        see_at_once(page.locator(".found p"), "100 keys")
        typed = time.monotonic() - begun
        page.get_by_role("searchbox").fill("99999")
        page.get_by_role("link", name="Search anywhere").click()
        expect(page.locator(".found p")).to_have_text("1 key")
        print(f"found by their beginning in {typed:.2f} s, anywhere in {time.monotonic() - begun - typed:.2f} s")
        assert typed < scaled(2)
        page.get_by_role("searchbox").fill("")
        page.get_by_role("link", name="user/", exact=True).click()
        expect(page.locator(".found p")).to_have_text(f"{KEYS:,} keys")
        expect(page.get_by_role("searchbox")).to_have_value("user/")
        page.get_by_role("link", name="Next").click()
        expect(page.locator(".list a").nth(1)).to_contain_text("user/000100")
        page.keyboard.press("/")
        # The first line leads out of the folder.
        page.keyboard.press("ArrowDown")
        page.keyboard.press("ArrowDown")
        page.keyboard.press("Enter")
        expect(page.locator(".detail h1")).to_have_text("user/000100")
        page.get_by_role("link", name="Previous").click()
        expect(page.locator(".list a").nth(1)).to_contain_text("user/000000")
        page.get_by_role("link", name="../").click()
        expect(page.locator(".list .folder")).to_have_count(2)

    def test_writes_of_others_are_not_lost(self):
        page = self.open("keys?create=1")
        page.get_by_role("textbox", name="Key").fill("shared")
        page.get_by_role("textbox", name="Value").fill("mine")
        page.get_by_role("button", name="Create").click()
        expect(page.locator(".detail h1")).to_have_text("shared")
        field = page.locator("textarea")
        expect(field).to_have_value("mine")
        field.fill("mine 2")
        # The answer to a write is lost. The page tells that, and finds out that it was applied.
        held = []
        page.route(re.compile("/history"), lambda route: route.continue_() if held is None else held.append(route))
        page.route("**/v3/kv/txn", lambda route: (route.fetch(), route.abort()), times=1)
        page.get_by_role("button", name="Save").click()
        expect(page.locator(".outcome")).to_contain_text("Unknown.")
        waiting, held = held, None
        for route in waiting:
            route.continue_()
        expect(page.locator(".outcome")).to_contain_text("The key has this value since revision")

        field.fill("mine 3")
        self.port.put([(b"shared", b"theirs")])
        expect(page.locator(".outcome")).to_contain_text("Another client has written")
        expect(page.get_by_role("button", name="Save", exact=True)).to_be_disabled()
        assert self.port.get(b"shared") == b"theirs"
        page.get_by_role("button", name="Save mine instead").click()
        expect(page.locator(".outcome")).to_contain_text("Committed at revision")
        assert self.port.get(b"shared") == b"mine 3"
        page.get_by_role("button", name="Delete").click()
        page.get_by_role("button", name="Delete it").click()
        expect(page.locator(".detail article > p")).to_have_text("This key does not exist.")
        assert self.port.get(b"shared") is None

    def test_locks(self):
        lease = self.port.post("/v3/lease/grant", {"TTL": 60})["ID"]
        self.port.post("/v3/lock/lock", {"name": encode(b"nightly"), "lease": lease})
        for size in SIZES:
            page = self.open("leases", size)
            expect(page.locator("tbody tr").first).to_contain_text("nightly")
            expect(page.locator("tbody tr").first).to_contain_text("renewed")
            self.assert_fits(page)
            self.picture(page, f"leases-{size}-light")
        self.port.post("/v3/lease/revoke", {"ID": lease})
        expect(page.locator(".hint").first).to_contain_text("No lock is held.")

    def start_alone(self, options=None):
        """Starts a cluster of one node for this test. Returns its port."""
        return self.connect(Cluster(self.rig, 1, options=options).up())

    def test_flows(self):
        port = self.start_alone()
        page = self.open("cluster", url=port.url)
        expect(page.locator("h1")).to_have_text("The node answers.")
        link = page.get_by_role("link", name="Flows")
        expect(link).to_be_hidden()
        port.start("order-1")
        link.click()
        row = page.locator(".list a")
        expect(row).to_have_text(re.compile("order-1.*waiting.*order/1"))
        row.click()
        expect(page.locator(".condition")).to_have_text("It waits for a worker that serves order/1.")
        expect(page.get_by_role("button", name="Retry")).to_be_hidden()

        strange = "it's <img src=x>"
        port.start(strange)
        port.stick(strange, "pay", "no route to\n<b>the bank</b>")
        port.start("order-2")
        port.stick("order-2", "pay", "no route to the bank")
        expect(row).to_have_count(3)
        # Those that are stuck come first.
        row.nth(0).click()
        expect(page.locator(".detail h1")).to_have_text(strange)
        expect(page.locator(".condition")).to_have_text("It is stuck at step pay: no route to\n<b>the bank</b>")
        steps = page.locator(".steps tbody tr")
        expect(steps.nth(0)).to_have_text(re.compile("reserve.*done.*1.2 s"))
        expect(steps.nth(1)).to_have_text(re.compile("pay.*in doubt.*17"))
        expect(page.locator(".steps code")).to_have_text("kv-client flow settle 'it'\\''s <img src=x>' pay")
        assert page.locator("main img").count() == 0
        for size in SIZES:
            for scheme in "light", "dark":
                for view in "flows", "flows?flow=order-2":
                    other = self.open(view, size, scheme, port.url)
                    expect(other.locator(".list a, .steps tbody tr").locator("visible=true").first).to_be_visible()
                    self.assert_fits(other)
                    self.picture(other, f"{view.replace('?flow=', '-')}-{size}-{scheme}")

        page.get_by_role("button", name="Retry").click()
        expect(page.locator(".outcome")).to_contain_text("Continued.")
        expect(row.nth(1)).to_have_text(re.compile("waiting"))
        expect(page.get_by_role("button", name="Retry")).to_be_hidden()
        row.nth(0).click()
        cancel = page.get_by_role("button", name="Cancel", exact=True)
        cancel.click()
        expect(page.locator(".outcome")).to_contain_text("Its steps are undone")
        page.get_by_role("button", name="Let it run").click()
        expect(row.nth(0)).to_contain_text("stuck")
        cancel.click()
        page.get_by_role("button", name="Cancel the flow").click()
        expect(page.locator(".outcome")).to_contain_text("Cancelled.")
        expect(page.locator(".list")).not_to_contain_text("stuck")
        cancel.click()
        page.get_by_role("button", name="Cancel the flow").click()
        expect(page.locator(".outcome")).to_have_text("Not changed. It is being undone already.")
        page.get_by_label("State").select_option("Stuck")
        expect(page.locator(".found")).to_contain_text("No flow has this state.")

    def test_many_flows(self):
        port = self.start_alone()
        flow = {"kind": "nap/1", "once": 1, "started_ms": 0, "returned": None, "resumed_ms": 0}
        flow = encode(cbor.write(flow))
        for first in range(0, FLOWS, 64):
            if first % 4096 == 0:  # as many keys as a lease may have
                lease = port.post("/v3/lease/grant", {"TTL": 7200})["ID"]
            puts = []
            for number in range(first, min(first + 64, FLOWS)):
                active, claim = (encode(b"flows/%s/nap-%06d" % (group, number)) for group in (b"active", b"claims"))
                puts.append({"request_put": {"key": active, "value": flow}})
                puts.append({"request_put": {"key": claim, "value": encode(b"night"), "lease": lease}})
            port.post("/v3/kv/txn", {"success": puts})
        port.start("order-1")
        port.stick("order-1", "pay", "no route to the bank")
        page = self.open("cluster", url=port.url)
        asked = []
        page.on("request", lambda request: asked.append(request.url))
        begun = time.monotonic()
        page.get_by_role("link", name="Flows").click()
        see_at_once(page.locator(".found p"), "101 flows on this page")
        opened = time.monotonic() - begun
        expect(page.locator(".list a").nth(0)).to_contain_text("stuck")
        expect(page.locator(".list a").nth(1)).to_contain_text("sleeping until")
        page.get_by_role("link", name="Next").click()
        expect(page.locator(".list a").first).to_contain_text("nap-000100")
        page.get_by_role("link", name="Previous").click()
        expect(page.locator(".list a").first).to_contain_text("order-1")
        begun = time.monotonic()
        page.get_by_role("searchbox").fill(f"nap-{FLOWS - 1:06}")
        expect(page.locator(".found p")).to_have_text("1 flow")
        print(f"a page of {FLOWS:,} flows in {opened:.2f} s, a search of all in {time.monotonic() - begun:.2f} s")
        assert opened < scaled(2)
        # A view that nothing changes asks for nothing.
        page.wait_for_timeout(2500)
        asked.clear()
        page.wait_for_timeout(4500)
        assert [url for url in asked if "/flows" in url] == []

    def test_a_user_starts_at_their_prefix_and_logs_out(self) -> None:
        port = self.start_alone()
        port.start("order-1")
        port.put([(b"team/app/limit", b"10"), (b"team/app/db/url", b"postgres://db"), (b"team/secret", b"1")])
        port.add_user("alice", ("READWRITE", b"team/app/", b"team/app0"))
        port.add_user("<b>nobody</b>")
        port.require_users()
        page = self.open(url=port.url)
        log_in(page, "alice", "wrong")
        expect(page.locator("dialog .bad")).to_contain_text("Authentication failed")
        self.picture(page, "login")
        log_in(page, "alice", "alice")
        expect(page.locator("#account .user")).to_have_text("Logged in as alice")
        expect(page.get_by_role("searchbox")).to_have_value("team/app/")
        expect(page.locator(".list a")).to_have_text(["db/", "team/app/limit10"])
        page.get_by_role("link", name="New key").click()
        expect(page.get_by_role("textbox", name="Key")).to_have_value("team/app/")
        expect(page.get_by_role("link", name="Flows")).to_be_hidden()
        page.goto(f"{port.url}#/flows")
        expect(page.locator(".found")).to_have_text(re.compile("The flows cannot be read. .*`alice` may not read"))

        page.goto(f"{port.url}#/keys?key=team/app/limit")
        page.locator("textarea").fill("11")
        page.once("dialog", lambda question: question.dismiss())
        button(page, "Log out").click()
        expect(page.locator("textarea")).to_have_value("11")
        page.once("dialog", lambda question: question.accept())
        button(page, "Log out").click()
        expect(page.get_by_role("heading", name="Log in")).to_be_visible()
        assert (page.url, page.evaluate("sessionStorage.length")) == (port.url, 0)
        log_in(page, "<b>nobody</b>", "<b>nobody</b>")
        expect(page.locator("#account .user")).to_have_text("Logged in as <b>nobody</b>")
        expect(page.locator(".found p")).to_contain_text("You may not read any key.")
        expect(page.get_by_role("link", name="New key")).to_be_hidden()

    def test_a_user_sees_the_keys_of_all_their_permissions(self) -> None:
        port = self.start_alone()
        names = b"app/limit app/db/url config/a config/m config/z inbox/1 motd motd2 secret/limit".split()
        port.put((name, b'{"of":"%s"}' % name) for name in names)
        for name in b"app/nightly", b"secret/nightly":
            lease = port.post("/v3/lease/grant", {"TTL": 600})["ID"]
            port.post("/v3/lock/lock", {"name": encode(name), "lease": lease})
        rights = [("READWRITE", b"app/", b"app0"), ("READ", b"config/a", b"config/n"), ("READ", b"motd", b"")]
        port.add_user("bob", *rights, ("WRITE", b"inbox/", b"inbox0"))
        port.require_users()
        page = self.open("keys", url=port.url)
        log_in(page, "bob", "bob")
        named = ["app/", "config/a up to config/nread only", "motdread only", "inbox/write only"]
        expect(page.locator(".rights .mono")).to_have_text(named)
        expect(page.locator(".list .folder")).to_have_text(["app/", "config/"])
        expect(page.locator(".found p")).to_have_text("6 keys")
        page.locator(".list .key", has_text="motd").click()
        expect(page.locator(".detail article > p")).to_contain_text("read only")
        expect(page.locator("textarea")).not_to_be_editable()
        expect(page.locator(".detail button:visible")).to_have_text(["Format JSON", "Download"])
        self.picture(page, "user-wide")
        page.set_viewport_size({"width": 390, "height": 844})
        page.get_by_role("link", name="All keys").click()
        self.assert_fits(page)
        self.picture(page, "user-narrow")
        page.goto(f"{port.url}#/keys?find=limit&any=1")
        expect(page.locator(".list .key")).to_have_text(["app/limit"])
        page.get_by_role("link", name="Leases").click()
        expect(page.locator("tbody tr")).to_have_count(3)
        expect(page.locator("tbody tr").first).to_contain_text("app/nightly")
        expect(page.locator("main")).to_contain_text("1 key that you may not read")
        self.picture(page, "user-leases-narrow")

        port.act_as("bob")
        assert "secret" not in json.dumps(port.ask("GET", "/leases?readable", None))
        # Pages of any size have each key once, with its own value.
        expected = [b"config/a", b"config/m", b"motd"]
        for limit in 1, 2, 3:
            found, start = [], {"key": "b"}
            while start:
                answer = port.ask("GET", f"/keys?readable&limit={limit}&from={start['key']}", None)
                found += [(item["key"].encode(), json.loads(item["value"])["of"].encode()) for item in answer["keys"]]
                start = answer["next"]
            assert found == [(name, name) for name in expected]

    def test_files(self) -> None:
        port = self.start_alone()
        page = self.open("keys?find=img/&create=1", url=port.url)
        # More than etcd's API takes.
        large = random.Random(1).randbytes(1_900_000)
        upload(page, "logo.png", large)
        expect(page.get_by_role("textbox", name="Key")).to_have_value("img/logo.png")
        button(page, "Create").click()
        expect(page.locator(".detail article > p")).to_contain_text("1.9 MB")
        assert download(page) == ("logo.png", large)
        self.picture(page, "binary-wide")
        upload(page, "huge.bin", bytes(3_000_000))
        expect(page.locator(".detail .bad")).to_have_text("huge.bin has 3 MB, but a value can have at most 2 MiB.")
        expect(button(page, "Save")).to_be_disabled()
        for count, content in enumerate([bytes(range(256)), b"\xef\xbb\xbfa\r\n\\x41", b""], start=2):
            upload(page, "next", content)
            button(page, "Save").click()
            expect(page.locator(".version")).to_have_count(count)
            assert port.get(b"img/logo.png") == content
            assert download(page)[1] == content
        page.locator(".version summary").last.click()
        assert download(page, "Download this version")[1] == large

        # A large upload does not replace a version that the page has not seen.
        def write_first(route: Route) -> None:
            port.put([(b"img/logo.png", b"theirs")])
            route.continue_()

        page.route("**/kv/img*", write_first, times=1)
        upload(page, "again.png", large)
        button(page, "Save").click()
        expect(page.locator(".outcome")).to_contain_text("Not committed. Another client has written")
        assert port.get(b"img/logo.png") == b"theirs"
        page.set_viewport_size({"width": 390, "height": 844})
        self.assert_fits(page)
        self.picture(page, "binary-narrow")

    def test_formatted_json_keeps_its_tokens(self) -> None:
        port = self.start_alone()
        stored = r'{"id":12345678901234567890,"2":1.50,"1":[],"1":["a, \"b\": [\u00e9\\",{}]}'
        lines = ["{", '  "id": 12345678901234567890,', '  "2": 1.50,', '  "1": [],', '  "1": [']
        formatted = "\n".join([*lines, r'    "a, \"b\": [\u00e9\\",', "    {}", "  ]", "}"])
        port.put([(b"config", b"[1]")])
        page = self.open("keys?key=config", url=port.url)
        field = page.locator("textarea")
        button(page, "Format JSON").click()
        # Formatting alone is no edit, so a write of another client is no conflict.
        port.put([(b"config", stored.encode())])
        expect(field).to_have_value(formatted)
        self.picture(page, "json-wide")
        button(page, "Compact JSON").click()
        expect(field).to_have_value(stored)
        button(page, "Format JSON").click()
        button(page, "Save").click()
        expect(page.locator(".outcome")).to_contain_text("Committed")
        assert port.get(b"config") == formatted.encode()
        field.fill('{"a": 1,}')
        button(page, "Format JSON").click()
        expect(page.locator(".detail .bad")).to_contain_text("This is not valid JSON.")
        expect(field).to_have_value('{"a": 1,}')

    def test_the_list_is_as_fresh_as_the_editor(self) -> None:
        port = self.start_alone()
        port.put([(b"a", b"1"), (b"b/1", b"1")])
        page = self.open("keys?key=a", url=port.url)
        expect(page.locator(".found p")).to_have_text("2 keys")
        port.put([(b"c", b"1")])
        # A change by another client takes two polls if the first one finds the list still loading.
        expect(page.locator(".found p")).to_have_text("3 keys")
        # From now on, only the editor can tell the list about a change.
        page.route("**/cluster", lambda _: None)
        page.locator("textarea").fill("2")
        button(page, "Save").click()
        expect(page.locator(".list .value")).to_have_text(["2", "1"])
        button(page, "Delete").click()
        button(page, "Delete it").click()
        expect(page.locator(".list .key")).to_have_text(["c"])
        expect(page.locator(".found p")).to_have_text("2 keys")

    def test_a_cluster_that_has_run_for_long(self) -> None:
        port = self.start_alone()
        cluster = eventually("a leader", lambda: (it := port.ask("GET", "/cluster", None))["leader"] and it)
        assert cluster["backup"] is None
        # A node takes a sample a little less often than every five seconds, and keeps 60.
        ages = range(318_000, 0, -5_300)
        cluster["load"] = [{"age_ms": age, "reads": age % 700, "writes": 9, "p50_us": 900, "p99_us": age} for age in ages]
        page = self.open("keys", url=port.url)
        page.route("**/cluster", lambda route: route.fulfill(json=cluster))
        cluster["backup"] = {"rev": 1234, "age_ms": 4000, "error": None, "verified_rev": 1230, "verify_error": None}
        page.get_by_role("link", name="Cluster").click()
        expect(page.locator(".backup.quiet")).to_have_text(
            "The newest backup is 4 s old, and restores revision 1234. It is verified up to revision 1230."
        )
        boxes = page.locator("svg .line").evaluate_all("lines => lines.map(it => [it.getBBox().x, it.getBBox().width])")
        assert [0 <= left and 90 < left + width <= 100 for left, width in boxes] == [True] * 4
        cluster["backup"] |= {"age_ms": 7_200_000, "error": "<b>no such bucket</b>", "verify_error": "node 2: <i>x</i>"}
        expect(page.locator(".backup.warn")).to_have_text(re.compile("2 h old.*failed: <b>no such bucket</b>.*node 2: <i>x</i>"))
        self.picture(page, "backup-wide")
        page.set_viewport_size({"width": 390, "height": 844})
        self.assert_fits(page)
        self.picture(page, "backup-narrow")

    def test_folders_show_their_space(self) -> None:
        port = self.start_alone({})
        port.put([(b"a/1", b"x" * 1021), (b"a/b/2", b"x" * 1019), (b"c/1", b"x")])
        page = self.open("keys", url=port.url)
        expect(page.locator(".list .space")).to_have_text(["2 keys, 2.0 KiB", "1 key, 4 B"])
        port.put([(b"c/1", b"xyz")])
        expect(page.locator(".list .space").last).to_have_text("1 key, 6 B, history 4 B")
        page.screenshot(path=self.rig.folder / "folders.png")
        page.get_by_role("link", name="a/", exact=True).click()
        expect(page.locator(".list .space")).to_have_text(["1 key, 1.0 KiB"])
        page.set_viewport_size({"width": 390, "height": 844})
        self.assert_fits(page)

    def test_folders_show_their_quotas(self) -> None:
        file = self.rig.folder / "quotas.toml"
        file.write_text('"a/" = { keys = 2 }\n"<b>/" = { keys = 9 }\n"" = { bytes = "4Ki" }')
        port = self.start_alone({"quota-file": file})
        port.put([(b"a/1", b"x" * 1021), (b"a/2", b"x" * 1021)])
        page = self.open("keys", url=port.url)
        lines = ["Quota of a/ is 100% full: 2 of 2 keys", "Quota of all keys is 50% full: 2.0 KiB of 4.0 KiB"]
        expect(page.locator(".quotas p")).to_have_text([*lines, "Quota of <b>/ is 0% full: 0 of 9 keys"])
        page.screenshot(path=self.rig.folder / "quotas.png")
        page.get_by_role("link", name="a/", exact=True).click()
        expect(page.locator(".quotas p")).to_have_text(lines)
        page.set_viewport_size({"width": 390, "height": 844})
        self.assert_fits(page)

    def test_backups(self) -> None:
        key = self.rig.keygen("backup.key")
        port = self.start_alone({"backup-to": self.rig.folder / "backups", "backup-key-file": key, "backup-every": "1s"})
        port.put([(b"a", b"1")])
        page = self.open("cluster", url=port.url)
        expect(page.locator(".backup.quiet")).to_contain_text("restores revision 2. It is verified up to revision 2.")

    def test_token(self):
        token = self.rig.folder / "token"
        token.write_text("secret\n")
        token.chmod(0o600)
        alone = self.start_alone({"http-token-file": token})
        page = self.open("cluster", url=alone.url)
        log_in(page, "", "wrong")
        expect(page.locator("dialog .bad")).to_contain_text("The token is wrong")
        log_in(page, "", "secret")
        expect(page.get_by_role("heading", name="The node answers.")).to_be_visible()
        expect(page.locator("#account")).to_have_text("Logged in as rootLog out")
        assert page.evaluate("Object.keys(localStorage).length + document.cookie.length") == 0

    def test_injected_faults(self):
        cluster = Cluster(self.rig, options={"enable-faults": "true"}).up()
        eventually("node 1 leads", lambda: cluster.kv("leader", "move", 1))
        page = self.open("cluster", url=f"{cluster.url(1)}/")
        cluster.kv("fault", "isolate", 3)
        cluster.kv("fault", "delay", "2ms", 2)
        expect(page.locator("h1")).to_have_text("Node 3 does not answer.")
        expect(page.locator(".injected")).to_contain_text("Node 1 ↔ Node 2 is delayed by 2 ms; Node 1 ↔ Node 3 is cut")
        expect(page.locator(".headline code")).to_have_text("kv-client fault heal")
        self.picture(page, "injected-faults")
        cluster.kv("fault", "heal")
        expect(page.locator("h1")).to_have_text("All 3 members answer.")
        expect(page.locator(".injected")).to_have_count(0)

        # Only node 3 knows of this fault.
        cluster.kv("fault", "isolate", 3, "--at-next-write")
        cluster.kv("put", "key", "value", f"--endpoints={cluster.addresses[3]}", "--timeout=1s", code=None)
        expect(page.locator(".headline code")).to_have_text("kv-client fault show")

    def test_failures(self):
        """Ends the nodes one after the other."""
        page = self.open("cluster")
        expect(page.locator("h1")).to_have_text("All 3 members answer.")
        first, second, third = self.cluster.ids
        self.cluster.stop(third)
        expect(page.locator("h1")).to_have_text(f"Node {third} does not answer.")
        expect(page.locator("tr.silent")).to_have_count(1)
        expect(page.locator(".headline code")).to_have_text(f"kv-client member remove {third}")
        self.picture(page, "one-node-lost")
        self.cluster.processes[second].pause()
        expect(page.locator("h1")).to_have_text("This node cannot reach a quorum.")
        expect(page.locator(".headline")).not_to_contain_text("recover")
        expect(page.locator(".links line.down")).to_have_count(2)
        expect(page.locator(".links line.unknown")).to_have_count(1)
        expect(page.locator(".elections li").first).to_contain_text("Term ")
        expect(page.locator("#link")).to_have_class("bad")
        self.picture(page, "quorum-lost")
        editor = self.open("keys?create=1")
        editor.get_by_role("textbox", name="Key").fill("without a quorum")
        editor.get_by_role("button", name="Create").click()
        expect(editor.locator(".outcome b")).to_have_text(re.compile("Unknown|Not committed"))
        print("without a quorum:", editor.locator(".outcome").inner_text())
        self.picture(editor, "write-without-quorum")
        self.cluster.processes[second].resume()
        expect(page.locator("h1")).to_have_text(f"Node {third} does not answer.")
        # A write that is settled as not committed can be tried again.
        offered = editor.get_by_role("button", name=re.compile("Settle it|Try again"))
        heading = editor.locator(".detail h1")
        eventually("a committed write", lambda: heading.inner_text() == "without a quorum" or offered.count() and offered.click())
        self.cluster.stop(first)
        expect(page.locator("#alarm")).to_contain_text("This node has not answered since")
        expect(page.locator("#link")).to_have_text("No connection")
        self.picture(page, "connection-lost")
