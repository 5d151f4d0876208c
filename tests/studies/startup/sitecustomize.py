"""Lets the aggregator of a study lose sites in given rounds, or halt in one. It runs when an interpreter starts.

A real outage would end in whichever round the clock allows, and a study must give the same model each time. An absent
site is back for the test.
"""

import gc
import json
import os
import sys
from pathlib import Path

gc.set_threshold(50_000, 20, 100)  # as in tests/startup, which this file hides


def absent_sites(state):
    is_validating = state.phase == "Evaluating" and state.tested is None
    is_baseline = len(state.plan.training_sites) == 1
    if is_baseline or not (is_validating or state.phase == "Training"):
        return frozenset()
    number = state.plan.rounds.count + 1 if is_validating else state.round
    absences = json.loads(os.environ.get("STUDY_ABSENCES", "{}"))
    return frozenset(site for site, missed in absences.items() if number in missed)


def install():
    from fedward_protocol.wire import federation_pb2 as pb
    from fedward_server import attendance, job
    from fedward_server.decide import Wait

    decide, instruction_for = job.decide, attendance.instruction_for

    def deciding(state, away, now, **options):
        if state.phase == "Training" and str(state.round) == os.environ.get("STUDY_HALT_ROUND"):
            Path(os.environ["STUDY_HALTED"]).write_text(str(os.getpid()))
            return Wait(None)
        if absent := absent_sites(state):
            away = {**away, **dict.fromkeys(absent, 0.0)}
            options["excused"] = absent
        return decide(state, away, now, **options)

    def instructing(state, site):
        if site in absent_sites(state):
            return pb.HubMessage(wait=pb.Wait(why="away"))
        return instruction_for(state, site)

    job.decide, attendance.instruction_for = deciding, instructing


if {"fedward_server", "fedward_server.main"} & set(sys.orig_argv):
    install()
if "fedward.forkserver" in sys.orig_argv and "torch" in sys.orig_argv:
    sys.argv.append("fedward_imaging.programs.cases")  # or each site's program would import it
