package drivers;

import java.io.FileOutputStream;
import java.io.IOError;
import java.io.IOException;
import java.nio.charset.StandardCharsets;

/** The facts that the tests judge. */
final class Notes {
    static void note(String line) {
        try (var file = new FileOutputStream(System.getenv("APPLICATION_NOTES"), true)) {
            file.write((line + "\n").getBytes(StandardCharsets.UTF_8));
        } catch (IOException error) {
            throw new IOError(error);
        }
    }

    static void error(String subject, Throwable error) {
        while (error.getCause() != null) {
            error = error.getCause();
        }
        String text = error.getClass().getSimpleName() + ": " + error.getMessage();
        note("error " + subject + " " + text.replaceAll("\\s+", " "));
    }

    /** The threads of a driver would keep a program alive that has failed. */
    static void exitOnUncaughtErrors() {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
    }
}
