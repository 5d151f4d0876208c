"""A contract for Import Linter that forbids every cycle of modules, including imports inside functions.

Its own `acyclic_siblings` compares whole packages. An import that it must ignore there can still close a cycle.
"""

from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

from grimp import ImportGraph
from importlinter import Contract, ContractCheck, output


class AcyclicModules(Contract):
    """No module imports itself through others."""

    def check(self, graph: ImportGraph, verbose: bool) -> ContractCheck:
        importers = {
            module: sorted(graph.find_modules_that_directly_import(module)) for module in sorted(graph.modules)
        }
        try:
            TopologicalSorter(importers).prepare()
        except CycleError as error:
            return ContractCheck(kept=False, metadata={"cycle": error.args[1]})
        return ContractCheck(kept=True)

    def render_broken_contract(self, check: ContractCheck) -> None:
        output.print_error("These imports form a cycle. Move what the modules share into a module below them.")
        for importer, imported in pairwise(check.metadata["cycle"]):
            output.print_error(f"{importer} -> {imported}", bold=False)
