"""Damage to the files of real members, which must heal without an operator."""
