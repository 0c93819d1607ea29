"""The audit trail: who changed what, when, from where, and with which result. It never holds a secret value.

A record of the trail is called a note. The note of a change is part of that change's Raft log entry, so the note
is stored if and only if the change is. The notes of refused requests, and of requests that change nothing in the
store, are collected and then stored together.
"""

from pyswarm.manager.access.audit.auditor import Auditor
from pyswarm.manager.access.audit.request import AuditedRequest
from pyswarm.manager.access.audit.trail import AuditTrail

__all__ = ["AuditTrail", "AuditedRequest", "Auditor"]
