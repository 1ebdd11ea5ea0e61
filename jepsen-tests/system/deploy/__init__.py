"""The image and the packages. These scenarios need Docker, and have fixed ports, so they run one after another."""
