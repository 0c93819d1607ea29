"""Converts a position in a task's log between a ``Cursor`` and its protobuf message."""

from pyswarm.common.docker.log_frames import Cursor, StreamMark
from pyswarm.proto.v1 import logs_pb2 as pb


def position_of(task_id: str, cursor: Cursor) -> pb.LogPosition:
    """Converts a cursor, the position up to which a task's stdout and stderr were read, to its protobuf
    message.
    """
    return pb.LogPosition(
        task_id=task_id,
        stdout_time=cursor.stdout.time,
        stdout_count=cursor.stdout.lines,
        stderr_time=cursor.stderr.time,
        stderr_count=cursor.stderr.lines,
    )


def cursor_of(position: pb.LogPosition) -> Cursor:
    """Converts a protobuf message to a cursor, the position up to which a task's stdout and stderr were read. An
    empty message stands for the beginning of the log.
    """
    return Cursor(
        StreamMark(position.stdout_time, position.stdout_count),
        StreamMark(position.stderr_time, position.stderr_count),
    )
