"""A `MarkStore` in memory, which is its own `Trace`."""


class MemoryMarks:
    def __init__(self):
        self.trace = self
        self.marks = []
        self.deaths = []
        self.steps = []
        """The commands and the upkeep that workers have begun."""
        self._blame = None
        self._writes = 0

    def load(self):
        return self.marks

    def save(self, marks):
        self.marks = list(marks)

    def load_deaths(self):
        return self.deaths

    def save_deaths(self, deaths):
        self.deaths = list(deaths)

    def write(self, blame):
        self._blame = blame
        self._writes += 1
        if blame and blame.work:
            self.steps.append(blame)

    def read(self):
        return self._blame

    def progress(self):
        return self._writes
