"""Moves of an API server that the manual does not recommend. They may fail, so this file runs only if it is named."""

import pytest
from rig import Rig

from .test_kubernetes import Recipe, move

RECIPES = {
    "both_listed": Recipe(lists_both=True),
    "slow_stop": Recipe(stops_slowly=True),
    "both_listed_and_slow_stop": Recipe(lists_both=True, stops_slowly=True),
}


@pytest.mark.parametrize("name", RECIPES)
def test_recipe(rig: Rig, name: str) -> None:
    move(rig, RECIPES[name])
