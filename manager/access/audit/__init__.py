"""The audit trail: who changed what, when, from where, and with which result. Never the content of anything.

A change is noted in its own log entry, so the note is stored if and only if the change is. What was refused, and
changes that are not of the store, are collected and noted together.
"""

from pyswarm.manager.access.audit.auditor import Auditor
from pyswarm.manager.access.audit.request import AuditedRequest
from pyswarm.manager.access.audit.trail import AuditTrail

__all__ = ["AuditTrail", "AuditedRequest", "Auditor"]
