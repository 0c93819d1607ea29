"""Finds what must be known of a Dockerfile before it is built: its base images, and which builder it needs.
Pure.
"""

import math
import re
from collections.abc import Iterator, Mapping
from itertools import takewhile
from typing import NamedTuple

from e2b_dockerfile_utils import DockerfileInstruction, ShellLex, parse_dockerfile_ast

from pyswarm.common.docker.image import is_image_reference, with_tag

#: The flags of ``ADD``, ``COPY`` and ``RUN`` that the classic builder knows.
_CLASSIC_FLAGS = {"ADD": ("--chown",), "COPY": ("--chown", "--from"), "RUN": ()}
_HEREDOC = "with a here-document"
#: The first release of Docker Engine whose own frontend knows the syntax. Engine 23 has Dockerfile 1.4, 25 has
#: 1.6, 28.3 has 1.17, 28.5 has 1.19 and 29 has 1.20; the syntax of each is in Docker's Dockerfile release notes.
_FIRST_ENGINE = {
    **dict.fromkeys((f"{name} {_HEREDOC}" for name in ("ADD", "COPY", "RUN")), (23, 0)),
    **dict.fromkeys(("ADD --link", "COPY --link", "RUN --network"), (23, 0)),
    **dict.fromkeys(("ADD --checksum", "ADD --keep-git-dir", "HEALTHCHECK --start-interval"), (25, 0)),
    "ADD --unpack": (28, 3),
    **dict.fromkeys(("ADD --exclude", "COPY --exclude"), (28, 5)),
    **dict.fromkeys(("COPY --parents", "RUN --security"), (29, 0)),
}
#: Matches the platform arguments that BuildKit sets. With the classic builder they would be empty.
_PLATFORM_ARG = re.compile(r"\b(?:BUILD|TARGET)(?:PLATFORM|OS|ARCH|VARIANT)\b")
_NAMES_FRONTEND = re.compile(r"(?:#\s*\w+\s*=.*\n)*?#\s*syntax\s*=", re.IGNORECASE)
_OTHER_FRONTEND = re.compile(r"#\s*syntax\s*=\s*(?!\s|(?:docker\.io/)?docker/dockerfile\b)", re.IGNORECASE)
#: The most work that may go into expanding the arguments that may name a base image. A step takes about as long as
#: making one character.
MAX_EXPANSION_STEPS = 4_000_000
_VARIABLE = re.compile(r"\$\{?(\d+|\w+)")
_WITH_PATTERN = re.compile(r"\$\{(\w+)(//|[/#%])")
#: Matches a replacement ``${NAME//a/b}`` with nothing inside that could hide its end, or be expanded.
_PLAIN_PATTERN = re.compile(r"""\$\{\w+//[^${}\\`'"]*\}""")


class ExpandsTooFar(Exception):
    """Raised if expanding the ``ARG`` variables of a Dockerfile could take more than ``MAX_EXPANSION_STEPS``
    steps, where a step is about one character. A few lines can expand to gigabytes, here and in the builder.
    """

    def __init__(self, line: int) -> None:
        super().__init__(
            f"line {line} of the Dockerfile: expanding its arguments exceeds the limit of "
            f"{MAX_EXPANSION_STEPS} characters"
        )


class Feature(NamedTuple):
    """A use of Dockerfile syntax that not every builder supports, with its line number."""

    line: int
    name: str


class Dockerfile(NamedTuple):
    """What the analysis of a Dockerfile has found.

    ``images`` are the images that its ``FROM`` instructions and ``--from`` flags name, with their tags.
    ``needs_buildkit`` is the first syntax that the classic builder is known to lack. ``recent`` is the syntax that
    older engines are known to lack, and ``names_frontend`` says whether a ``# syntax`` line names Docker's own
    frontend.
    """

    images: tuple[str, ...] = ()
    needs_buildkit: Feature | None = None
    recent: tuple[Feature, ...] = ()
    names_frontend: bool = False

    def too_recent_for(self, engine_version: str) -> Feature | None:
        """Returns the first syntax of the Dockerfile that an engine of this version may not know; None if there is
        none, or the version cannot be read.
        """
        if (numbers := re.match(r"(\d+)\.(\d+)", engine_version)) is None:
            return None
        release = int(numbers[1]), int(numbers[2])
        return next((feature for feature in self.recent if release < _FIRST_ENGINE[feature.name]), None)


def analyze(content: bytes, args: Mapping[str, str], target: str) -> Dockerfile:
    """Returns the base images of a Dockerfile's stages up to ``target``, given the build's ``args``, and the
    syntax in those stages that needs BuildKit or a recent engine.

    A Dockerfile that cannot be parsed gives an empty result, as the builder reports the errors. If a ``# syntax``
    line names another frontend than Docker's, the result says only that BuildKit is needed. Raises ExpandsTooFar
    if expanding the ``ARG`` variables would be too much work.
    """
    text = content.decode("utf-8-sig", "replace")
    if _OTHER_FRONTEND.match(text):
        return Dockerfile(needs_buildkit=Feature(1, "# syntax"))
    try:
        parsed = parse_dockerfile_ast(text)
        instructions = list(_up_to(parsed.instructions, target.lower()))
        images = tuple(_images(instructions, args, parsed.escape_token))
    except ValueError:
        return Dockerfile()
    features = (Feature(step.start_line, name) for step in instructions for name in _buildkit_features(step, args))
    used = (Feature(step.start_line, name) for step in instructions for name in _syntax(step))
    recent = tuple(feature for feature in used if feature.name in _FIRST_ENGINE)
    return Dockerfile(images, next(features, None), recent, bool(_NAMES_FRONTEND.match(text)))


def _stage_name(instruction: DockerfileInstruction) -> str:
    return "".join(instruction.args[2:3]).lower()


def _up_to(instructions: list[DockerfileInstruction], target: str) -> Iterator[DockerfileInstruction]:
    """Yields the instructions up to the end of the stage ``target``, or all if ``target`` is empty."""
    stage = ""
    for instruction in instructions:
        if instruction.name == "FROM":
            if target and stage == target:
                return
            stage = _stage_name(instruction)
        yield instruction


def _images(instructions: list[DockerfileInstruction], args: Mapping[str, str], escape: str) -> Iterator[str]:
    """Yields the images that ``FROM`` and ``--from`` name, with their arguments expanded. Earlier stages and
    ``scratch`` are left out.
    """
    values: dict[str, str] = {}
    spent_steps = 0

    def expanded(word: str, line: int) -> str:
        nonlocal spent_steps
        spent_steps += _most_steps(word, values)
        if spent_steps > MAX_EXPANSION_STEPS:
            raise ExpandsTooFar(line)
        return ShellLex(escape, env=values, skip_unset_env=False).process_word(word)

    for instruction in takewhile(lambda leading: leading.name == "ARG", instructions):
        for name, _, default in (word.partition("=") for word in instruction.args):
            values[name] = args[name] if name in args else expanded(default, instruction.start_line)
    stages = {"scratch"}
    for instruction in instructions:
        sources = [flag.removeprefix("--from=") for flag in instruction.flags if flag.startswith("--from=")]
        for word in instruction.args[:1] if instruction.name == "FROM" else sources:
            source = expanded(word, instruction.start_line)
            if source.lower() not in stages and not source.isdecimal() and is_image_reference(source):
                yield with_tag(source)
        if instruction.name == "FROM":
            stages.add(_stage_name(instruction))


def _most_steps(word: str, values: Mapping[str, str]) -> int:
    """Returns an upper bound for the work of expanding the variables in ``word``, in steps of about one character.
    The bound is needed beforehand, as the lexer cannot be stopped once it has begun.
    """
    texts = [word, *(values.get(name, "") for name in _VARIABLE.findall(word))]
    chars = sum(map(len, texts))
    patterns = _WITH_PATTERN.findall(word)
    if not patterns or chars > MAX_EXPANSION_STEPS:
        return chars
    longest = max(len(values.get(name, "")) for name, _ in patterns)
    # ${NAME//a/b} can put all that is in it in place of each character. The exponents stop far above the limit.
    nesting = sum(operator == "//" for _, operator in _WITH_PATTERN.findall(_PLAIN_PATTERN.sub("", word)))
    made = chars * (longest + 1) ** min(nesting + any(operator == "//" for _, operator in patterns), 32)
    # A pattern is tried from each position and with each length of each *, and is reversed in quadratic time.
    choices = 1 + sum(text.count("*") for text in texts)
    tried = math.comb(longest + choices, min(longest, choices, 32)) // 16
    return int(made + tried + chars**2 // 1024)


def _syntax(instruction: DockerfileInstruction) -> Iterator[str]:
    """Yields the names of the optional syntax that an instruction uses: a here-document, and each flag."""
    if instruction.heredocs:
        yield f"{instruction.name} {_HEREDOC}"
    yield from (f"{instruction.name} {flag.partition('=')[0]}" for flag in instruction.flags)


def _buildkit_features(instruction: DockerfileInstruction, args: Mapping[str, str]) -> Iterator[str]:
    """Yields the names of what an instruction uses that the classic builder lacks: here-documents, newer flags,
    and platform arguments that ``args`` does not set.
    """
    name = instruction.name
    if instruction.heredocs:
        yield f"{name} {_HEREDOC}"
    for flag in (flag.partition("=")[0] for flag in instruction.flags):
        if name in _CLASSIC_FLAGS and flag not in _CLASSIC_FLAGS[name]:
            yield f"{name} {flag}"
    if name == "FROM":
        used = _PLATFORM_ARG.findall(instruction.original)
    else:
        used = list(filter(_PLATFORM_ARG.fullmatch, instruction.args)) if name == "ARG" else []
    yield from (f"the argument {arg}" for arg in used if arg not in args)
