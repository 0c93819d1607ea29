"""Computes the content of a secret or config for one task, and fills in its template if it is one. Pure."""

from collections.abc import Mapping

from pyswarm.common.docker.secrets_configs import FileKey, file_uses
from pyswarm.common.docker.templates import template_values
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.gotemplate import TemplateError, execute, parse_once
from pyswarm.common.types import ConfigSpec, NodeDescription, SecretSpec, Task

#: The limit for a filled-in template, which can be longer than what was stored, and is kept in memory.
MAX_CHARS = 4_000_000


def payload(
    key: FileKey, specs: Mapping[FileKey, SecretSpec | ConfigSpec], task: Task, node: NodeDescription
) -> bytes:
    """Returns the content of the secret or config ``key`` for a task, with its template filled in if it is one.
    Raises InvalidArgument for a template that cannot be filled in.
    """
    spec = specs[key]
    if spec.templating is None:
        return spec.data
    container = task.spec.container_spec
    of_target: dict[tuple[str, str], FileKey] = {
        (use.kind, use.file.name): use.key for use in file_uses(container)
    }
    variables = dict(line.split("=", 1) for line in reversed(container.env) if "=" in line)

    template = _text(spec.data)

    def content(kind: str, target: str) -> str:
        found = of_target.get((kind, target))
        if found is None or found not in specs:
            # A target that the template does not spell out may be another secret's content.
            is_written = f'"{target}"' in template or f"`{target}`" in template
            raise TemplateError(f"{kind} target {target} not found" if is_written else f"{kind} target not found")
        return _text(specs[found].data)

    functions = {
        "secret": lambda target: content("secret", target),
        "config": lambda target: content("config", target),
        "env": lambda name: variables.get(name, ""),
    }
    try:
        blocks = parse_once(template, functions)
        text = execute(blocks, template_values(task, node).record(), functions, MAX_CHARS).text
        return text.encode(errors="surrogateescape")
    except TemplateError as exc:
        # The reason may quote the template.
        why = "the reason is not shown, as it may be secret" if key[0] == "secret" else str(exc)
    except UnicodeError:
        why = "it makes an invalid character"
    # The error is raised outside the handlers, so that no traceback has the original error.
    raise InvalidArgument(f"the template in {key[0]} {spec.name} cannot be filled in: {why}")


def _text(data: bytes) -> str:
    """Decodes bytes as UTF-8, and keeps invalid bytes as surrogates, so that encoding restores them."""
    return data.decode(errors="surrogateescape")
