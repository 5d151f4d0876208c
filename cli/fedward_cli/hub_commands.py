"""The released import path of `fedward_cli.commands.admin`."""

from fedward_cli.commands.admin import Approval, Yes, approve, doctor, invite, register, revoke_site

__all__ = ["Approval", "Yes", "register", "approve", "invite", "revoke_site", "doctor"]
