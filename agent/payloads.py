"""The content of a secret or config as a task gets it: with its templates, if any, filled in. Pure."""

from collections.abc import Mapping

from pyswarm.common.docker.secrets_configs import FileKey, file_uses
from pyswarm.common.docker.templates import template_values
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.gotemplate import TemplateError, execute, parse_once
from pyswarm.common.types import ConfigSpec, NodeDescription, SecretSpec, Task

#: Templates can make the content longer than what was stored; the result is kept in memory.
MAX_CHARS = 4_000_000


def payload(
    key: FileKey, specs: Mapping[FileKey, SecretSpec | ConfigSpec], task: Task, node: NodeDescription
) -> bytes:
    """The content that ``specs`` has for ``key``. Raises InvalidArgument for a template that cannot be filled
    in."""
    spec = specs[key]
    if spec.templating is None:
        return spec.data
    container = task.spec.container_spec
    of_target: dict[tuple[str, str], FileKey] = {
        (use.kind, use.file.name): use.key for use in file_uses(container)
    }
    variables = dict(line.split("=", 1) for line in reversed(container.env) if "=" in line)

    def content(kind: str, target: str) -> str:
        found = of_target.get((kind, target))
        if found is None or found not in specs:
            raise TemplateError(f"{kind} target {target} not found")
        return _text(specs[found].data)

    functions = {
        "secret": lambda target: content("secret", target),
        "config": lambda target: content("config", target),
        "env": lambda name: variables.get(name, ""),
    }
    try:
        blocks = parse_once(_text(spec.data), functions)
        text = execute(blocks, template_values(task, node).record(), functions, MAX_CHARS).text
        return text.encode(errors="surrogateescape")
    except (TemplateError, UnicodeError) as exc:
        # The reason may quote the content.
        why = "the reason is not shown, as it may be secret" if key[0] == "secret" else exc
        raise InvalidArgument(f"the template in {key[0]} {spec.name} cannot be filled in: {why}") from exc


def _text(data: bytes) -> str:
    """Decodes so that bytes that are not UTF-8 can be restored."""
    return data.decode(errors="surrogateescape")
