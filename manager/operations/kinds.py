"""The kinds of operations, by the name in their spec."""

from pyswarm.manager.operations import conversion
from pyswarm.manager.operations.steps import Kind

KINDS: dict[str, Kind] = {
    conversion.KIND: conversion,
}
