"""Generates Compose files and their parts from a seeded random source."""

from random import Random

#: What the generated files find in their shell.
ENVIRONMENT = {"SET": "set", "EMPTY": "", "N": "3", "ON": "true", "HOME": "/home/me"}

#: Key of a service -> ways to write its value. Any of them go together in one service, and any overrides another.
_SPELLINGS = {
    "annotations": ["[a=1, b]", "{a: 2, c: x}"],
    "attach": ["false", "'true'"],
    "build": [
        ".", "./sub/../app", "{dockerfile: $EMPTY}", "{context: app, dockerfile: Other, target: t}",
        "{args: [A=1, SET, UNSET]}",
        "{args: {A: 2, SET: , B: true}, labels: [l=1], shm_size: 1g, tags: [t], cache_from: [c]}",
        "{context: ~/app, extra_hosts: ['a:10.0.0.1'], no_cache: $ON, additional_contexts: [base=../base]}",
        "{ulimits: {nofile: 5}, network: host, pull: true}",
    ],
    "cap_add": ["[NET_ADMIN]", "[SYS_TIME, NET_ADMIN]", "[]"],
    "command": ["serve --port $N", "\"sh -c 'echo $$HOME'\"", "[a, 'b c']", "[]", "''", "null", "serve &"],
    "configs": [
        "[inline]", "[{source: inline, target: /a, mode: 0440}]", "[{source: file, uid: '1', mode: '0600'}]",
    ],
    "cpu_shares": ["512", "'${N}00'"],
    "cpus": ["0.5", "'1.10'", "2", "$N"],
    "depends_on": [
        "[base]", "{base: {condition: service_healthy, restart: true}}",
        "{base: {condition: service_started, required: false}}",
    ],
    "deploy": [
        "{replicas: $N}", "{replicas: 0, labels: [a=1]}", "{mode: replicated, labels: {a: 2}}", "{}",
        "{update_config: {parallelism: 0, delay: 90s, order: start-first, max_failure_ratio: 0.1}}",
        "{restart_policy: {condition: on-failure, delay: 0s, max_attempts: 3, window: 1h30m}}",
        "{placement: {constraints: [node.role==manager], preferences: [{spread: node.labels.a}]}}",
        "{resources: {reservations: {cpus: '0.25', devices: [{capabilities: [gpu], count: all}]}}}",
    ],
    "devices": ["[/dev/a]", "['/dev/b:/dev/a:r', /dev/c:/dev/d]", "[{source: /dev/e, target: /dev/d}]"],
    "dns": ["10.0.0.1", "[10.0.0.2, 10.0.0.1]", "$EMPTY"],
    "dns_search": ["a.test", "[b.test]"],
    "entrypoint": ["/init", "[]", "''", "[/bin/sh, -c]", "null"],
    "env_file": [
        "a.env", "[b.env, a.env]", "[{path: none.env, required: false}]", "[{path: ./b.env, format: raw}]",
    ],
    "environment": [
        "[A=1, SET, UNSET, 'B=x=y', C=]", "{A: 1.50, B: true, C: , SET: '', D: 010, E: no}",
        "{FROM_DOTENV: , A: '${FROM_DOTENV:-x}', B: '${UNSET:-${SET}}', C: 5$, D: $COMPOSE_PROJECT_NAME}",
        "{A: 2024-01-31, B: 2024-1-2T3:04:05.50+01:00, C: '2024-01-31', D: 2024-02-30, E: 2024-01-31 10:00:00}",
    ],
    "expose": ["[80]", "['80', 90-91/udp]"],
    "extra_hosts": ["['a:10.0.0.1']", "[a=10.0.0.2, 'b=[::1]']", "{c: host-gateway, a: [10.0.0.3, '::2']}"],
    "group_add": ["[1]", "[audio]"],
    "healthcheck": [
        "{test: a || exit 1, interval: 1m, retries: $N}", "{test: [CMD, a, http://x/?a=b], timeout: 1.5s}",
        "{disable: true}", "{test: [NONE]}", "{start_period: 0s, start_interval: 500ms, retries: 0}",
    ],
    "hostname": ["h", "$EMPTY"],
    "init": ["true", "false", "'yes'"],
    "label_file": ["b.env", "[a.env]"],
    "labels": ["[a=1, b, 'c=`x`']", "{a: 2, b: , d: true, e: 1e3, f: 2024-01-31}"],
    "links": ["[base]", "['base:alias']"],
    "logging": ["{driver: local}", "{options: {max-file: 3}}", "{driver: syslog, options: {tag: t}}"],
    "mem_limit": ["64m", "1.5G", "1000000", "'128MB'", "1gib"],
    "memswap_limit": ["-1", "2g"],
    "networks": [
        "[front]", "[default, back]", "{front: {aliases: [x]}, back: }", "{front: {aliases: [y], priority: 2}}",
    ],
    "oom_score_adj": ["-500", "$N"],
    "pids_limit": ["-1", "'100'"],
    "ports": [
        "[80]", "['8080:80', 53:53/udp]", "['127.0.0.1:81:80', '[::1]:82:80', '127.0.0.1::83']",
        "[30-31:40-41, 90-92:80, 70-71]", "[{target: 80, published: 8090}]", "['0:80', '8080:80/TCP', ':84']",
        "[{target: $N, published: '1-2', mode: host, protocol: udp, host_ip: 0.0.0.0, name: n}]",
    ],
    "pull_policy": ["always", "if_not_present", "every_12h"],
    "read_only": ["true", "$ON", "false"],
    "restart": ["always", "no", "on-failure:3"],
    "secrets": [
        "[one]", "[{source: one, target: t}, two]", "[{source: two, target: /run/secrets/one, mode: 256}]",
    ],
    "security_opt": ["['no-new-privileges:true']", "[label=disable]"],
    "shm_size": ["64M", "1024", "2gb"],
    "stop_grace_period": ["0s", "2m", "1h0m1s"],
    "sysctls": ["[net.core.somaxconn=1024]", "{net.core.somaxconn: 1, net.ipv4.ip_forward: '1'}"],
    "tmpfs": ["/run", "['/tmp:size=1m,mode=1777', /cache]"],
    "ulimits": [
        "{nofile: 1024}", "{nofile: {soft: 1, hard: $N}, memlock: -1}", "{memlock: {soft: -1, hard: -1}, core: 0}",
    ],
    "user": ["'1000:1000'", "${UID:-0}"],
    "volumes": [
        "[data:/data]", "[./a:/data:ro, /anonymous/]", "['~/b:/b:z', '/c/:/c/:rw,rshared', '..:/up:cached']",
        "['data:/b:nocopy,ro', '.hidden:/h']",
        "[{type: bind, source: d, target: /c, bind: {create_host_path: false}}]",
        "[{type: tmpfs, target: /t, tmpfs: {size: 1m, mode: 01777}}, {type: bind, source: /e, target: /e}]",
        "[{type: volume, source: named, target: /data, read_only: $ON, volume: {subpath: s}}]",
    ],
    "working_dir": ["/app", "/app/"],
    "x-own": ["1", "2"],
}  # fmt: skip

#: What the services refer to.
_REST = """\
  base: {image: b}
networks: {front: {driver: bridge, labels: [a=1]}, back: {internal: true, name: b}, unused: }
volumes: {data: , named: {external: true}}
secrets: {one: {file: ./one.txt}, two: {environment: SET}}
configs: {inline: {content: "$SET $$SET"}, file: {file: ../file.txt}}
"""
_ENV_FILES = {
    ".env": "FROM_DOTENV=${SET}-file\nSET=loses\n",
    "a.env": "A='from a'\nG=${N} # comment\nSET\n",
    "b.env": 'G="b"\nH=$G\n',
}
#: Compose refuses an item that these lists have twice after merging.
_NOT_REPEATED = ("group_add", "security_opt", "label_file")


def project(random: Random, services: int) -> dict[str, str]:
    """Returns the files of a random project, by name. Its services have overrides, and some extend services of
    another file.
    """
    layers: dict[str, list[str]] = {"sub/common.yaml": [], "compose.yaml": [], "compose.override.yaml": []}
    for number in range(services):
        keys = random.sample(sorted(_SPELLINGS), 10)
        for name, lines in layers.items():
            lines += [f"  s{number}:", "    image: i"]
            if name == "compose.yaml" and random.random() < 0.5:
                lines.append(f"    extends: {{file: sub/common.yaml, service: s{number}}}")
            for key in random.sample(keys, 6):
                if name == "compose.yaml" or key not in _NOT_REPEATED:
                    tag = random.choice(["", "", "", "", "!reset ", "!override "]) if "override" in name else ""
                    value = random.choice(_SPELLINGS[key])
                    # A tag makes text of a number or boolean.
                    lines.append(f"    {key}: {tag if value[0] in '[{' else ''}{value}")
    files = {name: "\n".join(["services:", *lines, ""]) for name, lines in layers.items()}
    files["compose.yaml"] += _REST
    return files | _ENV_FILES | {"sub/a.env": "A=sub\n", "sub/b.env": "I=sub\n"}


def _text(random: Random, parts: list[str], longest: int) -> str:
    return "".join(random.choices(parts, k=random.randint(1, longest)))


def template(random: Random) -> str:
    """Returns a random value with variable references, which is often invalid."""
    names = ["SET", "EMPTY", "UNSET"]
    openings = [f"${{{name}{operator}" for name in names for operator in (":-", "-", ":+", "+", ":?", "?", "}")]
    return _text(random, [*openings, *(f"${name}" for name in names), *"}" * 16, *"{$$$ -:1é\n", "$$", "${"], 8)


def command(random: Random) -> str:
    """Returns a random command line, which is often invalid. Its only ``$`` is in ``$(``."""
    return _text(random, [*"aant2   ''\"\"\\\\`#;&|<>()\t\né", "$(", "$(a b)", "''", '""'], 9)


def env_file(random: Random, prefix: str) -> str:
    """Returns a random env file, whose lines are often invalid. The names that it defines begin with
    ``prefix``.
    """
    parts = [*"ab  ##'\"\\\\=:é\t", "\n", "\\n", "\\0101", "\\08", "\\$", "$$", "$SET", f"${{{prefix}0:-x}}"]
    lines = []
    for number in range(3):
        name = (
            random.choice(["", "", "export ", "  ", "# "]) + f"{prefix}{number}" + random.choice(["", "", ".-[1]"])
        )
        quote = random.choice(["", "'", '"'])
        value = quote + _text(random, parts, 6) + quote + random.choice(["", "", " ", " # c", "#c"])
        lines.append(name + random.choice(["=", "=", " = ", ": ", "=\t"]) + value)
    return "\n".join([*lines, ""])
