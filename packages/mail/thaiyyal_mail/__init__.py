"""Mail. `smtp.py` sends what `composing.py` makes. `imap.py` fetches what `parsing.py` reads, for the trigger
(`arrivals.py`) and the steps on one mail (`folders.py`)."""

from thaiyyal_mail.arrivals import received
from thaiyyal_mail.folders import mark, move, read
from thaiyyal_mail.imap import Imap
from thaiyyal_mail.smtp import Smtp, send

__all__ = ["Imap", "Smtp", "mark", "move", "read", "received", "send"]
