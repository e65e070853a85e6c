"""Packages a pillion program, installs each package outside the checkout, and follows an outbox row to a consumer.

    tests/packages/run.py PILLION [unittest's arguments]

It needs PostgreSQL with psql and npm, and on Linux dpkg and readelf. It downloads pytest, psycopg and node-postgres.
"""

import contextlib
import json
import os
import platform
import pwd
import re
import shutil
import signal
import struct
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
sys.path[:0] = [str(ROOT / "tests/peers"), str(ROOT / "packages")]
from executable import Unsupported, platform_of
from harness import Program, run, wait_for

PROGRAM = Path(sys.argv.pop(1)).resolve()
VERSION = run([PROGRAM, "--version"]).split()[1]
PYTEST = "pytest==9.2.0"
PYTEST_FILES = (ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / PYTEST).resolve()
SCRATCH = Path(tempfile.mkdtemp(prefix="pillion-packages-")).resolve()
# Programs that start a broker with PostgreSQL, print a line, and stop the broker when their input closes.
PYTHON_RUNNER = "import pillion, sys; b = pillion.Broker(postgres=True); print(flush=True); sys.stdin.read(); b.stop()"
NODE_RUNNER = (
    "require('pillion').start({postgres: true}).then(b => {console.log(); process.stdin.resume().on('end', b.stop)})"
)


def setUpModule():
    unittest.addModuleCleanup(shutil.rmtree, SCRATCH)
    SCRATCH.chmod(0o755)
    os.umask(0o022)
    build(SCRATCH / "dist")
    run(["make", "--directory", ROOT, "libraries", f"BUILD={SCRATCH}"], seconds=600)


def build(output, *options):
    run([sys.executable, ROOT / "packages/dist.py", PROGRAM, output, "--compression=1", *options], seconds=600)


def package(pattern):
    (found,) = (SCRATCH / "dist").glob(pattern)
    return found


def needed_glibc():
    """Returns the newest glibc version that readelf finds, or None for a static program."""
    versions = re.findall(r"Name: GLIBC_2\.(\d+)", run(["readelf", "--version-info", PROGRAM]))
    return max(map(int, versions), default=None)


class Installation(unittest.TestCase):
    """Runs in an empty directory, with an empty TMPDIR that must be empty again afterwards."""

    def setUp(self):
        self.home = Path(tempfile.mkdtemp(dir=SCRATCH))
        self.temporary = self.home / "tmp"
        self.temporary.mkdir()
        self.temporary.chmod(0o1777)
        self.home.chmod(0o755)
        self.environment = {"TMPDIR": str(self.temporary), "NODE_DISABLE_COMPILE_CACHE": "1"}
        for name in ("outbox.sh", "fixture_tests.py", "helper.test.mjs"):
            shutil.copy(HERE / name, self.home)
        os.chdir(self.home)
        self.addCleanup(os.chdir, SCRATCH)

    def tearDown(self):
        self.assertEqual(self.leftovers(), [])

    def leftovers(self):
        processes = run(["ps", "-Aww", "-o", "command"]).splitlines()
        return [line for line in processes if str(self.home) in line] + list(self.temporary.iterdir())

    def check_main_job(self, pillion):
        self.assertEqual(run([pillion, "--version"]), run([PROGRAM, "--version"]))
        log = self.home / "dev.log"
        command = [pillion, "dev", "--listen=127.0.0.1:0", "--set=ui.listen=none", "--set=log.min.free.bytes=0"]
        with Program("pillion dev", command, log, self.environment) as dev:
            banner = r"PostgreSQL +(postgresql://\S+)\nKafka +(\S+)\n"
            url, address = wait_for("the addresses", lambda: dev.check() or re.search(banner, log.read_text())).groups()
            run([self.home / "outbox.sh", pillion, address, url])
            self.assertEqual(dev.stop(), 0)

    def check_killed_runner(self, command, environment=None):
        """Kills the process group of a test runner that is not root."""
        nobody = pwd.getpwnam("nobody")
        account = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []} if os.geteuid() == 0 else {}
        # Root's own interpreters and PostgreSQL may be out of another user's reach.
        path = "/usr/local/bin:/usr/bin:/bin" if account else os.environ["PATH"]
        variables = {"PATH": path, "HOME": str(self.home), **self.environment, **(environment or {})}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(command, env=variables, start_new_session=True, **pipes, **account) as runner:
            self.assertEqual(runner.stdout.readline(), b"\n")
            self.assertTrue(any("postgres -D" in str(it) for it in self.leftovers()))
            os.killpg(runner.pid, signal.SIGKILL)
        wait_for("the broker, PostgreSQL and their data to disappear", lambda: not self.leftovers())


class Portable(Installation):
    def test_archive(self):
        run(["tar", "-xzf", package("*.tar.gz"), "--strip-components=1"])
        self.assertTrue((self.home / "share/man/man1/pillion.1").is_file())
        self.assertTrue((self.home / "docs/project.md").is_file())
        self.check_main_job(self.home / "pillion")

    def test_wheel(self):
        run([sys.executable, "-m", "venv", "venv"])
        pip = [self.home / "venv/bin/pip", "--disable-pip-version-check"]
        if not PYTEST_FILES.is_dir():
            run([*pip, "download", "--dest", "downloads", PYTEST], seconds=600)
            shutil.move("downloads", PYTEST_FILES)
        run([*pip, "install", "--no-compile", "--no-index", "--find-links", PYTEST_FILES, PYTEST, package("*.whl")])
        run(["venv/bin/pytest", "-q", "--basetemp=pytest", "fixture_tests.py"], self.environment, seconds=600)

        self.check_saga_in_python(pip)
        self.check_library_in_python(pip)

        Path("failing.py").write_text("def test_fails(pillion_broker):\n    assert False\n")
        failed = subprocess.run(["venv/bin/pytest", "failing.py"], capture_output=True, text=True, check=False)
        self.assertRegex(failed.stdout, r"(?s)Captured stdout teardown.*127\.0\.0\.1")

        run([*pip, "install", "--no-compile", "--no-index", "--target=target", package("*.whl")])
        self.check_killed_runner(["python3", "-c", PYTHON_RUNNER], {"PYTHONPATH": str(self.home / "target")})

    def check_saga_in_python(self, pip):
        """Runs the test in docs/testing.md on the tutorial's project."""
        run([*pip, "install", "--no-compile", "psycopg[binary]"], seconds=600)
        shutil.copytree(ROOT / "examples/sql-saga", "saga", ignore=shutil.ignore_patterns("events"))
        with contextlib.chdir("saga"):
            run(["../venv/bin/pillion", "init", "orders", "payments"])
            run(["../venv/bin/pillion", "generate", "worker", "python"])
            run(["../venv/bin/python", "-m", "pytest", "-q", "--basetemp=pytest"], self.environment, seconds=600)

    def check_library_in_python(self, pip):
        """Runs async tests with the installed library, from another folder than the project's."""
        run([*pip, "install", "--no-compile", package(f"libraries/pillion_worker-{VERSION}-py3-none-any.whl")])
        self.assertTrue(any(Path("venv").glob("lib/*/site-packages/pillion_worker/py.typed")))
        os.mkdir("service")
        shutil.copy(HERE / "async_tests.py", "service")
        Path("service/pytest.ini").write_text("[pytest]\npillion_project = ../saga/pillion.toml\n")
        run(["venv/bin/pytest", "-q", "--basetemp=pytest", "service/async_tests.py"], self.environment, seconds=600)
        run([*pip, "install", "--no-compile", "--force-reinstall", ROOT / "workers/python"], seconds=600)
        run(["venv/bin/python", "-c", "from pillion_worker import emit"])

    def check_saga_in_node(self, pillion):
        run(["npm", "install", "--no-audit", "--ignore-scripts", "--cache=npm-cache", "pg@8.23.1"], seconds=600)
        os.mkdir("saga")
        with contextlib.chdir("saga"):
            shutil.copy(HERE / "saga.test.mjs", ".")
            run([pillion, "init", "orders", "payments", "--one-database"])
            run([pillion, "generate", "worker", "node"])
            run(["node", "--test", "saga.test.mjs"], self.environment, seconds=600)

        # The same test with the installed library, from another folder than the project's.
        test = Path("saga/saga.test.mjs").read_text().replace("./worker.mjs", "pillion-worker")
        Path("saga.test.mjs").write_text(test.replace("postgres: true", "postgres: true, project: 'saga'"))
        install = ["npm", "install", "--no-audit", "--ignore-scripts", "--cache=npm-cache"]
        run([*install, package(f"libraries/pillion-worker-{VERSION}.tgz")], seconds=600)
        run(["node", "--test", "saga.test.mjs"], self.environment, seconds=600)
        run(["npm", "uninstall", "--no-audit", "--cache=npm-cache", "pillion-worker"])
        run([*install, "--install-links", ROOT / "workers/node"], seconds=600)
        run(["node", "--input-type=module", "-e", "import { emit } from 'pillion-worker'"])

    def test_npm_packages(self):
        Path("package.json").write_text("{}")
        install = ["npm", "install", "--offline", "--no-audit", "--cache=npm-cache"]
        run([*install, package("pillion-[0-9]*.tgz")])
        manifest = json.loads(Path("node_modules/pillion/package.json").read_text())
        self.assertEqual([key for key in manifest if "dependencies" in key.lower()], [])
        command = self.home / "node_modules/.bin/pillion"
        self.assertIn("is not installed", subprocess.run(command, capture_output=True, text=True, check=False).stderr)

        run([*install, package("pillion-[a-z]*.tgz")])
        self.check_main_job(command)
        run(["node", "--test", "helper.test.mjs"], self.environment, seconds=600)
        self.check_saga_in_node(command)
        self.check_killed_runner(["node", "-e", NODE_RUNNER])

    def test_scoped_npm_package_depends_on_its_platform_package(self):
        build("scoped", "--only=npm", "--npm-scope=@example")
        main, native = (
            json.loads(run(["tar", "-xzOf", file, "package/package.json"])) for file in sorted(Path("scoped").iterdir())
        )
        self.assertEqual(main["optionalDependencies"][native["name"]], native["version"])
        self.assertTrue(all(name.startswith("@example/") for name in [main["name"], *main["optionalDependencies"]]))


if platform.system() == "Linux":

    class Debian(Installation):
        VARIABLES = "PILLION_POSTGRES=postgresql://shop:secret@localhost/shop\n"

        def setUp(self):
            super().setUp()
            for directory in ("var/lib/dpkg/info", "var/lib/dpkg/updates", "etc/default"):
                Path("system", directory).mkdir(parents=True)
            self.file = Path("system/etc/default/pillion")

        def dpkg(self, *arguments, code=0):
            """Runs dpkg without input, so that a prompt fails."""
            command = ["dpkg", f"--root={self.home}/system", "--log=dpkg.log"]
            command += ["--force-not-root,script-chrootless,depends,bad-path", *arguments]
            ended = subprocess.run(command, input="", capture_output=True, text=True, timeout=300, check=False)
            self.assertEqual(ended.returncode, code, ended.stdout + ended.stderr)
            return ended.stdout

        def install_stub(self, name):
            """Installs a package that has /usr/bin/pillion and, like release 0.3.0, no environment file."""
            for directory in ("DEBIAN", "usr/bin"):
                Path("stub", directory).mkdir(parents=True)
            Path("stub/usr/bin/pillion").touch()
            control = f"Package: {name}\nVersion: 0.0.1\nArchitecture: all\nMaintainer: test\nDescription: stub\n"
            Path("stub/DEBIAN/control").write_text(control)
            run(["dpkg-deb", "--build", "stub"])
            self.dpkg("--install", "stub.deb")

        def check_environment_file(self, mode):
            self.assertEqual(self.file.read_text(), self.VARIABLES)
            self.assertEqual(self.file.stat().st_mode & 0o777, mode)
            self.assertEqual(list(self.file.parent.iterdir()), [self.file])

        def test_debian_package(self):
            self.assertRegex(self.dpkg("--contents", package("*.deb")), "-rw------- root/root .*/etc/default/pillion")
            self.dpkg("--install", package("*.deb"))
            self.assertEqual(self.dpkg("--verify", "pillion"), "")
            self.assertTrue(Path("system/usr/lib/systemd/system/pillion.service").is_file())
            self.check_main_job(self.home / "system/usr/bin/pillion")
            self.file.write_text(self.VARIABLES)
            self.dpkg("--remove", "pillion")
            self.assertTrue(Path("system/etc/pillion/pillion.toml").is_file())
            self.check_environment_file(0o600)
            self.dpkg("--purge", "pillion")
            self.assertFalse(Path("system/etc/pillion").exists())
            self.assertFalse(self.file.exists())

        def test_upgrades_keep_and_protect_the_users_environment_file(self):
            self.install_stub("pillion")
            self.file.write_text(self.VARIABLES)
            self.dpkg("--install", package("*.deb"))
            self.check_environment_file(0o600)
            self.dpkg("--unpack", package("*.deb"))
            self.assertTrue(self.file.exists(), "a later upgrade must not move the file")
            self.dpkg("--configure", "pillion")
            self.check_environment_file(0o600)

        def test_a_first_installation_keeps_an_environment_file_that_a_group_may_read(self):
            self.file.write_text(self.VARIABLES)
            self.file.chmod(0o640)
            self.dpkg("--install", package("*.deb"))
            self.check_environment_file(0o640)

        def test_a_failed_installation_puts_the_environment_file_back(self):
            self.install_stub("conflicting")
            self.file.write_text(self.VARIABLES)
            self.dpkg("--install", package("*.deb"), code=1)
            self.check_environment_file(0o644)

    class Linux(Installation):
        def test_packages_name_the_glibc_that_the_program_needs(self):
            minor = needed_glibc()
            self.assertIn(f"-manylinux_2_{minor or 17}_{platform.machine()}.", package("*.whl").name)
            self.assertEqual("musllinux" in package("*.whl").name, minor is None)
            depends = run(["dpkg-deb", "--field", package("*.deb"), "Depends"]).strip()
            self.assertEqual(depends, f"libc6 (>= 2.{minor}), libgcc-s1" if minor else "")

        def test_a_program_with_an_uncommon_library_is_refused(self):
            with self.assertRaisesRegex(Unsupported, "it needs lib"):
                platform_of(Path(shutil.which("bash")).read_bytes().replace(b"libc.so.6\0", b"libx.so.6\0"))


class OtherPlatforms(unittest.TestCase):
    def test_static_program(self):
        header = b"\x7fELF\x02\x01".ljust(18, b"\0") + struct.pack("<H44x", 183)
        self.assertEqual(platform_of(header).wheel_tags(), ["manylinux_2_17_aarch64", "musllinux_1_1_aarch64"])

    def test_macos_version_is_never_rounded_down(self):
        for cpu, command, tag in [
            (0x01000007, (0x24, 16, 0x0A0C00, 0), "macosx_10_12_x86_64"),
            (0x0100000C, (0x32, 16, 1, 0x0B0000), "macosx_11_0_arm64"),
            (0x0100000C, (0x32, 16, 1, 0x0E0500), "macosx_15_0_arm64"),
        ]:
            header = struct.pack("<II8xI12x4I", 0xFEEDFACF, cpu, 1, *command)
            self.assertEqual(platform_of(header).wheel_tags(), [tag])


if __name__ == "__main__":
    unittest.main()
